import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import { fieldsOf, shellValue } from "../model/document";
import { useGrowing } from "../ui/lists";
import { UserText } from "../ui/text";

interface Props {
  json: string | null;
  /** Another version. Fields that differ from it are marked. */
  other?: string | null;
  mark?: "ins" | "del";
  /** Buttons. */
  children?: ComponentChildren;
}

export function DocumentView({ json, other, mark = "ins", children }: Props) {
  const [fields, more] = useGrowing(useMemo(() => fieldsOf(json ?? "{}"), [json]));
  const others = useMemo(() => (other ? new Map(fieldsOf(other)) : undefined), [other]);
  if (json === null) return <p class="document muted">The document does not exist.</p>;
  return (
    <div class="document">
      <div>
        {fields.map(([name, value], index) => {
          const Line = others && others.get(name) !== value ? mark : "p";
          return (
            <Line key={index}>
              <UserText>{name}</UserText>:{" "}
              <span class={value.startsWith('"') ? "string" : "value"}>
                <UserText>{shellValue(value)}</UserText>
              </span>
            </Line>
          );
        })}
        {more}
      </div>
      {children}
    </div>
  );
}
