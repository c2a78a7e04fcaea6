import { useState } from "preact/hooks";
import type { At } from "../../generated/api";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { parameter } from "../state/route";
import { InstantPicker } from "../timeline/InstantPicker";
import { DialogButton } from "../ui/actions";
import { Loaded } from "../ui/status";
import { Instant } from "../ui/text";
import { Documents } from "./Documents";
import { NamespaceTree } from "./NamespaceTree";

export function BrowseTab() {
  const { pin } = useDeployment();
  const linked = parameter("at") ?? "latest";
  const [text, setText] = useState(linked);
  const [namespace, setNamespace] = useState(parameter("ns"));
  const [chosen, setChosen] = useState<At>();
  const loading = useLoad(async (abort) => chosen ?? pin(linked, abort), chosen);
  const change = (
    <DialogButton
      label="Change point in time"
      submit="Browse"
      right="restore"
      onSubmit={() => pin(text).then(setChosen)}
    >
      <InstantPicker text={text} onText={setText} />
    </DialogButton>
  );
  return (
    <>
      <div class="heading">
        <p>
          {loading.data && (
            <>
              The data as of{" "}
              <span class="name">
                <Instant at={loading.data} />
              </span>
            </>
          )}
        </p>
        <div class="row">{change}</div>
      </div>
      <Loaded from={loading}>
        {(at) => (
          <div class="browser">
            <NamespaceTree
              at={at}
              current={namespace}
              collection={(name, label) => (
                <button type="button" aria-current={name === namespace} onClick={() => setNamespace(name)}>
                  <bdi>{label}</bdi>
                </button>
              )}
            />
            {namespace ? (
              <Documents key={namespace} at={at} namespace={namespace} />
            ) : (
              <p class="card empty">Choose a collection to see its documents.</p>
            )}
          </div>
        )}
      </Loaded>
    </>
  );
}
