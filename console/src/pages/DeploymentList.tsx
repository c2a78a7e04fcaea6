import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { DeploymentSummary, Overview } from "../../generated/api";
import { service } from "../api/service";
import { usePoll } from "../state/requests";
import { deploymentLink } from "../state/route";
import { SearchBox } from "../ui/fields";
import { Card } from "../ui/layout";
import { PAGE_ITEMS, Table } from "../ui/lists";
import { Loaded } from "../ui/status";

interface Props {
  title: string;
  /** What stands above the list. */
  totals?: (overview: Overview) => ComponentChildren;
  columns: Record<string, (row: DeploymentSummary) => ComponentChildren>;
  remark?: (row: DeploymentSummary) => string | null;
  /** The tab that a name leads to. */
  tab?: string;
}

/** All deployments, the worst first. The visible ones are loaded as one page, since their order can change. */
export function DeploymentList({ title, totals, columns, remark, tab }: Props) {
  const [page, setPage] = useState({ search: "", limit: PAGE_ITEMS });
  const loading = usePoll(() => service.overview(page), page);
  const shown = loading.data?.deployments.length ?? 0;
  return (
    <Loaded from={loading}>
      {(overview) => (
        <>
          {totals?.(overview)}
          <Card
            title={title}
            actions={
              <SearchBox label="Search deployments" onSearch={(search) => setPage({ search, limit: PAGE_ITEMS })} />
            }
          >
            <Table
              label={title}
              rows={overview.deployments}
              id={(row) => row.name}
              columns={{
                Deployment: ({ name }) => (
                  <a class="name" href={deploymentLink(name, tab)}>
                    {name}
                  </a>
                ),
                ...columns,
              }}
              remark={remark}
              empty={
                overview.total
                  ? "No deployment matches this name."
                  : "Nothing is backed up yet. Add a deployment, and start an agent."
              }
              onMore={shown < overview.matching ? () => setPage({ ...page, limit: shown + PAGE_ITEMS }) : undefined}
            />
          </Card>
        </>
      )}
    </Loaded>
  );
}
