import type { VersionsRequest } from "../../generated/api";
import { collect } from "../api/lines";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { OperationBadge } from "../timeline/OperationBadge";
import { useGrowing } from "../ui/lists";
import { Badge, Loaded, Notice, Remarks } from "../ui/status";
import { Instant, UserText } from "../ui/text";
import { DocumentView } from "./DocumentView";

export function Versions({ request }: { request: VersionsRequest }) {
  const { api } = useDeployment();
  const loading = useLoad((abort) => collect(api.versions(request, abort)));
  const [versions, more] = useGrowing(loading.data?.version ?? []);
  return (
    <Loaded from={loading}>
      {({ remark, truncated }) => (
        <>
          <Remarks of={remark} />
          <Notice tone="info">
            {truncated && "These are only the oldest versions. `headwater history --since` prints later ones."}
          </Notice>
          <ol class="stack">
            {versions.map(({ at, operation, document, fields }, index) => (
              <li key={index} class="field">
                <div class="row">
                  {operation ? (
                    <OperationBadge operation={operation} />
                  ) : (
                    <Badge>{document ? "existed" : "did not exist"}</Badge>
                  )}
                  <Instant at={{ position: at }} />
                </div>
                {operation === "update" && (
                  <small>
                    Changed: <UserText>{fields.join(", ")}</UserText>
                  </small>
                )}
                <DocumentView json={document} other={versions[index - 1]?.document} />
              </li>
            ))}
          </ol>
          {more}
        </>
      )}
    </Loaded>
  );
}
