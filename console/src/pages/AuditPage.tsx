import { useState } from "preact/hooks";
import type { AuditView } from "../../generated/api";
import { service } from "../api/service";
import { usePoll } from "../state/requests";
import { SearchBox } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded } from "../ui/status";
import { Time, UserText } from "../ui/text";

/** The log has up to a thousand entries, which are too many to load every few seconds. */
const POLL_MS = 60_000;

export function AuditPage() {
  const [search, setSearch] = useState("");
  const matches = (entry: AuditView) => Object.values(entry).join(" ").toLowerCase().includes(search.toLowerCase());
  return (
    <Screen title="Audit log" about="Every change, and every request that read data from a backup.">
      <Card title="Newest entries" actions={<SearchBox label="Search the log" onSearch={setSearch} />}>
        <Loaded from={usePoll(service.auditLog, null, POLL_MS)}>
          {(entries) => (
            <Table
              label="Audit log"
              rows={entries.filter(matches)}
              id={(entry) => entry.number}
              empty="No entry was found."
              columns={{
                Time: (entry) => <Time of={entry.at} />,
                Key: (entry) => <span title={entry.key}>{entry.who}</span>,
                Action: ({ what, restore, path }) =>
                  restore === null ? <span title={path}>{what}</span> : <a href={`#/restores/${restore}`}>{what}</a>,
                Deployment: (entry) => entry.deployment,
                Outcome: (entry) => <UserText>{entry.outcome ?? "not known"}</UserText>,
              }}
            />
          )}
        </Loaded>
      </Card>
    </Screen>
  );
}
