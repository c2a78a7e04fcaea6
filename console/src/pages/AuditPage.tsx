import { useState } from "preact/hooks";
import type { AuditDetails, AuditView } from "../../generated/api";
import { service } from "../api/service";
import { usePoll } from "../state/requests";
import { SearchBox } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Loaded } from "../ui/status";
import { Detailed, Time, UserText } from "../ui/text";

/** The log has up to a thousand entries, which are too many to load every few seconds. */
const POLL_MS = 60_000;

function detailsText({ collections = [], collections_left_out, at, target, settings = [] }: AuditDetails): string {
  const parts = [
    collections.join(", ") + (collections_left_out ? ` and ${collections_left_out} more` : ""),
    at && `at ${at}`,
    target && `to ${target}`,
    ...settings.map(({ name, old, new: value }) => (old ? `${name} from ${old} to ${value}` : `${name} ${value}`)),
  ];
  return parts.filter(Boolean).join("; ");
}

export function AuditPage() {
  const [search, setSearch] = useState("");
  const matches = (entry: AuditView) =>
    [...Object.values({ ...entry, details: "" }), detailsText(entry.details)]
      .join(" ")
      .toLowerCase()
      .includes(search.toLowerCase());
  return (
    <Screen
      title="Audit log"
      about="Recent changes and reads of data. The command “headwater access log --since” reads the whole log."
    >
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
                Key: (entry) => (
                  <Detailed detail={entry.peer ?? ""}>
                    <span title={entry.key}>{entry.who}</span>
                  </Detailed>
                ),
                Action: ({ what, restore, path }) =>
                  restore === null ? <span title={path}>{what}</span> : <a href={`#/restores/${restore}`}>{what}</a>,
                Deployment: (entry) => entry.deployment,
                Details: (entry) => <UserText>{detailsText(entry.details)}</UserText>,
                Outcome: (entry) => <UserText>{entry.outcome ?? "not known"}</UserText>,
              }}
            />
          )}
        </Loaded>
      </Card>
    </Screen>
  );
}
