import { Check, Copy } from "lucide-preact";
import { useRef, useState } from "preact/hooks";
import { serviceUrl } from "../api/client";

export function Copyable({ label, text }: { label: string; text: string }) {
  const code = useRef<HTMLElement>(null);
  const [isCopied, setCopied] = useState(false);
  async function copy() {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(true);
    } catch {
      // Browsers offer no clipboard to a page without TLS.
      if (code.current) getSelection()?.selectAllChildren(code.current);
      setCopied(document.execCommand("copy"));
    }
  }
  return (
    <figure class="copyable" aria-label={label}>
      <figcaption>{label}</figcaption>
      <div>
        <code ref={code}>
          {text.split(/(?<= )(--[a-z-]{1,24})/).map((part, index) =>
            index % 2 ? (
              <span key={index} class="flag">
                {part}
              </span>
            ) : (
              part
            ),
          )}
        </code>
        <button type="button" aria-live="polite" onClick={copy} onBlur={() => setCopied(false)}>
          {isCopied ? <Check /> : <Copy />}
          {isCopied ? "Copied" : "Copy"}
        </button>
      </div>
    </figure>
  );
}

export function SameCommand({ text }: { text: string }) {
  return <ServiceCommand label="The same on the command line" text={text} />;
}

/** A command that calls this daemon. */
export function ServiceCommand({ label, text }: { label: string; text: string }) {
  return (
    <div class="field">
      <Copyable label={label} text={`${text} --service ${serviceUrl}`} />
      <small>
        The command reads your key from the file that HEADWATER_KEY_FILE names.
        {text.endsWith("-file target.uri") &&
          " Write the target into the file target.uri, since it contains credentials."}
      </small>
    </div>
  );
}
