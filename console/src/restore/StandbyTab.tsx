// The commands that start and promote a standby.

import { useDeployment } from "../state/deployment";
import { ServiceCommand } from "../ui/Copyable";
import { Card } from "../ui/layout";

export function StandbyTab() {
  const { name } = useDeployment();
  return (
    <>
      <Card
        title="Start a standby"
        about="A standby is a second replica set that follows the backup, and can take over in seconds. It must be empty at first. If it has access control, add --block-writes, which keeps applications from writing to it."
      >
        <ServiceCommand
          label="To start a standby"
          text={`headwater restore ${name} --at latest --follow --all-users --with-settings --to-uri-file target.uri`}
        />
      </Card>
      <Card
        title="Promote it"
        about="The standby becomes an ordinary database. First make sure that no application still writes to the source."
      >
        <ServiceCommand label="While the source runs" text={`headwater promote ${name} --at latest`} />
        <ServiceCommand label="If the source is lost" text={`headwater promote ${name} --at latest --source-lost`} />
      </Card>
    </>
  );
}
