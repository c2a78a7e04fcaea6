import type { AgentView, DeploymentSummary } from "../../generated/api";
import { serviceUrl } from "../api/client";
import { formatSpan } from "../model/format";
import { Copyable } from "../ui/Copyable";
import { Card, Screen } from "../ui/layout";
import { StateBadge } from "../ui/status";
import { UserText } from "../ui/text";
import { DeploymentList } from "./DeploymentList";

const each =
  (text: (agent: AgentView) => string) =>
  ({ agents }: DeploymentSummary) =>
    agents.length
      ? agents.map((agent) => (
          <p key={agent.id}>
            <UserText>{text(agent)}</UserText>
          </p>
        ))
      : null;

export function AgentsPage() {
  return (
    <Screen title="Agents" about="Agents read the sources, and send data and oplog to the daemons.">
      <Card
        title="Start an agent"
        about="Run it near the source, with a key of the role agent. A second agent takes over if the first one fails."
      >
        <Copyable label="On the agent’s host" text={`headwater agent --service ${serviceUrl} --key-file agent.key`} />
      </Card>
      <DeploymentList
        title="Agents by deployment"
        columns={{
          Backup: (row) => <StateBadge state={row.state} />,
          Host: each((agent) => agent.host),
          Agent: each((agent) => agent.id),
          Version: each((agent) => agent.version),
          "Last seen": each((agent) => `${formatSpan(agent.seen_seconds_ago)} ago`),
        }}
      />
    </Screen>
  );
}
