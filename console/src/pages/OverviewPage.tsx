import { useState } from "preact/hooks";
import type { Overview } from "../../generated/api";
import { service } from "../api/service";
import { FilterFields, filterOf } from "../deployment/Filter";
import { counted, formatCount, formatGrowth, formatSpace, formatSpan } from "../model/format";
import { FollowerBadge } from "../restore/Follower";
import { deploymentLink } from "../state/route";
import { DialogButton } from "../ui/actions";
import type { FormValues } from "../ui/Form";
import { Field, Select } from "../ui/fields";
import { Facts, Screen } from "../ui/layout";
import { Badge, StateBadge } from "../ui/status";
import { Detailed, Time } from "../ui/text";
import { DeploymentList } from "./DeploymentList";

export function OverviewPage() {
  return (
    <Screen title="Overview" about="What is protected, and what needs attention first." actions={<AddButton />}>
      <DeploymentList
        title="Deployments"
        totals={totals}
        remark={(row) => row.advice}
        columns={{
          State: (row) => <StateBadge state={row.state} />,
          "Newest point": ({ restorable }) =>
            restorable && (
              <Detailed detail={`restorable ${formatSpan(restorable.to.t - restorable.from.t)} back`}>
                <Time of={restorable.to} />
              </Detailed>
            ),
          Lag: (row) => (row.lag_seconds === null ? null : formatSpan(row.lag_seconds)),
          Space: ({ storage }) => storage && <Detailed detail={formatGrowth(storage)}>{formatSpace(storage)}</Detailed>,
          "Next snapshot": (row) => <Time of={row.next_snapshot} />,
          "Last drill": ({ last_drill: drill }) =>
            drill && (
              <Detailed detail={<Time of={drill.ended} />}>
                <Badge tone={drill.verdict === "passed" ? "good" : "bad"}>{drill.verdict}</Badge>
              </Detailed>
            ),
          Standby: ({ followers }) =>
            followers?.map((follower) => (
              <a key={follower.restore} href={`#/restores/${follower.restore}`}>
                <FollowerBadge follower={follower} />
              </a>
            )),
          Alerts: (row) => (row.open_alerts ? <a href="#/alerts">{row.open_alerts} open</a> : null),
        }}
      />
    </Screen>
  );
}

function totals(overview: Overview) {
  const others = overview.total - overview.protected;
  return (
    <Facts
      large
      of={{
        Protected: (
          <Detailed detail={`of ${counted(overview.total, "deployment")}`}>{formatCount(overview.protected)}</Detailed>
        ),
        "Not protected": (
          <Detailed detail={others > 0 && "listed first below"}>
            <span data-tone={others ? "bad" : undefined}>{formatCount(others)}</span>
          </Detailed>
        ),
        "Open alerts": (
          <Detailed detail={<a href="#/alerts">Show alerts</a>}>
            <span data-tone={overview.open_alerts ? "bad" : undefined}>{formatCount(overview.open_alerts)}</span>
          </Detailed>
        ),
        Space: <Detailed detail={formatGrowth(overview.storage)}>{formatSpace(overview.storage)}</Detailed>,
      }}
    />
  );
}

const ENCRYPTION = { default: "As the daemon is configured", yes: "Encrypted", no: "Not encrypted" };

function AddButton() {
  const [encryption, setEncryption] = useState<keyof typeof ENCRYPTION>("default");
  async function add(values: FormValues) {
    const encrypt = encryption === "default" ? null : encryption === "yes";
    const given = filterOf(values);
    // Empty fields must not remove the filter of a deployment that is added again.
    const filter = given.include?.length || given.exclude?.length ? given : null;
    const request = { name: values.text("name"), uri: values.text("uri"), encrypt, filter };
    const { name } = await service.addDeployment(request);
    location.assign(deploymentLink(name));
  }
  return (
    <DialogButton label="Add deployment" right="operate" primary onSubmit={add}>
      <Field label="Name" name="name" required />
      <Field
        label="Connection string"
        name="uri"
        required
        placeholder="mongodb://backup:password@db1,db2,db3/?replicaSet=rs0"
        hint="An agent connects with it. The user needs the roles backup and clusterMonitor."
      />
      <Select
        label="Stored data"
        options={ENCRYPTION}
        value={encryption}
        onValue={setEncryption}
        hint="This cannot be changed later."
      />
      <FilterFields />
    </DialogButton>
  );
}
