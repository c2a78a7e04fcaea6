import { X } from "lucide-preact";
import type { At } from "../../generated/api";
import { Choice } from "../ui/fields";
import { Instant } from "../ui/text";
import { NamespaceTree } from "./NamespaceTree";

interface Props {
  at: At;
  member?: string;
  /** Names of collections, and `db.*` for whole databases. None means everything. */
  chosen: string[];
  onChosen: (patterns: string[]) => void;
}

export function NamespacePicker({ at, member, chosen, onChosen }: Props) {
  const toggle = (pattern: string) =>
    onChosen(chosen.includes(pattern) ? chosen.filter((other) => other !== pattern) : [...chosen, pattern]);
  function choice(pattern: string, label: string) {
    const whole = `${pattern.split(".")[0]}.*`;
    const isImplied = pattern !== whole && chosen.includes(whole);
    return (
      <Choice
        label={label}
        checked={isImplied || chosen.includes(pattern)}
        disabled={isImplied}
        onChange={() => toggle(pattern)}
      />
    );
  }
  return (
    <>
      <p>
        These databases existed at <Instant at={at} />.
      </p>
      <NamespaceTree
        at={at}
        member={member}
        current={chosen[0]}
        collection={choice}
        database={(name) => choice(`${name}.*`, `All of ${name}`)}
      />
      <div class="row" role="status">
        {chosen.length === 0 ? "Everything is included, unless you choose databases or collections." : "Included:"}
        {chosen.map((pattern) => (
          <button
            key={pattern}
            type="button"
            class="chip"
            aria-label={`Remove ${pattern}`}
            onClick={() => toggle(pattern)}
          >
            <bdi>{pattern}</bdi>
            <X />
          </button>
        ))}
      </div>
    </>
  );
}
