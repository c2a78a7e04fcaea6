import { useState } from "preact/hooks";
import type { RestorePlanView, RestoreRequest } from "../../generated/api";
import { NamespacePicker } from "../browse/NamespacePicker";
import { haveCommonHost, hostsOf, restoreCommand } from "../model/commands";
import { counted, formatBytes } from "../model/format";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { route } from "../state/route";
import { SameCommand, ServiceCommand } from "../ui/Copyable";
import { DOWNLOAD_MAX_BYTES } from "../ui/download";
import { Form, type FormValues } from "../ui/Form";
import { Choice, ListField, Select, TypeToConfirm } from "../ui/fields";
import { PAGE_ITEMS } from "../ui/lists";
import { Loaded, Notice } from "../ui/status";
import { PointWarnings, planBytes, RestorePlan } from "./RestorePlan";
import { RestoreTarget } from "./RestoreTarget";
import { InstantStep, type StepProps, Wizard } from "./Wizard";

type Props = StepProps<RestoreRequest>;

export function RestoreTab() {
  const initial: RestoreRequest = {
    at: "latest",
    include: route.value.query.getAll("ns"),
    to: { uri: "" },
  };
  return (
    <Wizard
      title="Restore"
      about="Writes whole collections with their indexes, as they were at a point in time."
      initial={initial}
      steps={{ When, What, Where: RestoreTarget, Review }}
    />
  );
}

function When({ request, next }: Props) {
  return <InstantStep at={request.at} onNext={(at) => next({ at })} />;
}

function What({ request, next, back }: Props) {
  const { isSharded, members } = useDeployment();
  const [include, setInclude] = useState(request.include ?? []);
  const [member, setMember] = useState(request.replica_set ?? "");
  const parts = Object.fromEntries([["", "The whole cluster"], ...members.map((name) => [name, `Only ${name}`])]);
  const submit = (values: FormValues) =>
    next({
      include,
      replica_set: member || null,
      exclude: values.list("exclude"),
      with_users: values.checked("users") || values.checked("allUsers"),
      all_users: values.checked("allUsers"),
      with_settings: values.checked("settings"),
      skip_collections: values.checked("skipCollections"),
    });
  return (
    <Form submit="Next" buttons={back} onSubmit={submit}>
      {isSharded && <Select<string> label="Replica sets" options={parts} value={member} onValue={setMember} />}
      <NamespacePicker at={request.at} member={member || undefined} chosen={include} onChosen={setInclude} />
      <ListField
        label="Exclude (optional)"
        name="exclude"
        initial={request.exclude}
        hint="One name or pattern per line, such as shop.logs or cache.*"
      />
      <Choice label="Restore the users and roles of these databases" name="users" defaultChecked={request.with_users} />
      <Choice label="Restore all users and roles" name="allUsers" defaultChecked={request.all_users} />
      <Choice label="Restore the settings of the server" name="settings" defaultChecked={request.with_settings} />
      <Choice
        label="Skip the collections, to add accounts or settings to an earlier restore"
        name="skipCollections"
        defaultChecked={request.skip_collections}
      />
    </Form>
  );
}

function Review({ request, back }: Props) {
  const { api, name } = useDeployment();
  const loading = useLoad((abort) => api.plan({ ...request, limit: PAGE_ITEMS }, abort));
  // With the same token, a second click after a lost answer starts no second restore.
  const [token] = useState(() => Math.floor(Math.random() * Number.MAX_SAFE_INTEGER));
  async function start(plan: RestorePlanView) {
    if (request.to === "archive" && planBytes(plan) > DOWNLOAD_MAX_BYTES) {
      throw new Error(`The console downloads at most ${formatBytes(DOWNLOAD_MAX_BYTES)}. Use the command above.`);
    }
    if (request.verify && !plan.verify) {
      throw new Error("This daemon would not verify the restore. Upgrade all daemons to 0.5.0.");
    }
    const { id } = await api.restore({ ...request, token });
    location.assign(`#/restores/${id}${request.to === "archive" ? "?download=now" : ""}`);
  }
  if (request.to !== "archive" && "dbpath" in request.to)
    return (
      <>
        <Loaded from={loading}>
          {(plan) => (
            <>
              <PointWarnings plan={plan} />
              <RestorePlan plan={plan} />
              <ServiceCommand label="Run this on the machine of the new server" text={restoreCommand(name, request)} />
            </>
          )}
        </Loaded>
        <div class="row buttons">{back}</div>
      </>
    );
  return (
    <>
      <Loaded from={loading}>
        {(plan) => (
          <Form submit="Start restore" danger={request.drop} buttons={back} onSubmit={() => start(plan)}>
            <PointWarnings plan={plan} />
            <RestorePlan plan={plan} />
            <SameCommand text={restoreCommand(name, request)} />
            <Warnings plan={plan} drops={request.drop} />
            {request.to !== "archive" && <TypeToConfirm text={("uri" in request.to && hostsOf(plan.to)) || name} />}
          </Form>
        )}
      </Loaded>
      {!loading.data && <div class="row buttons">{back}</div>}
    </>
  );
}

function Warnings({ plan, drops }: { plan: RestorePlanView; drops?: boolean }) {
  const { view } = useDeployment();
  // The plan lists nothing if the target does not answer, and the restore drops all the same.
  const dropped =
    plan.dropped.length > 0
      ? counted(plan.dropped.length, "collection")
      : "every collection of these names that it finds";
  return (
    <>
      <Notice tone="warning">
        {plan.server?.source_of && `The target is the source of ${plan.server.source_of}.`}
      </Notice>
      <Notice tone="warning">{plan.unreachable && `${plan.unreachable}; the restore begins when it answers.`}</Notice>
      <Notice tone="warning">
        {haveCommonHost(plan.to, view.uri) && `The target is the live source of ${view.name}.`}
      </Notice>
      <Notice tone="warning">{drops && `The restore drops ${dropped} at the target.`}</Notice>
    </>
  );
}
