import { useState } from "preact/hooks";
import type { AlertView, ChannelTest } from "../../generated/api";
import { service } from "../api/service";
import { deploymentOf } from "../model/alerts";
import { withDeployment } from "../model/commands";
import { spaced } from "../model/format";
import { usePoll } from "../state/requests";
import { deploymentLink } from "../state/route";
import { ActionButton, Dialog, DialogButton } from "../ui/actions";
import { Field } from "../ui/fields";
import { Card, Screen } from "../ui/layout";
import { Table } from "../ui/lists";
import { Badge, Loaded, Notice } from "../ui/status";
import { Detailed, Message, Time, UserText } from "../ui/text";
import { Remedy } from "./Remedy";

export function AlertsPage() {
  return (
    <Screen
      title="Alerts"
      about="An alert ends automatically when its cause is gone; a data loss alert ends when you release its hold."
      actions={<TestButton />}
    >
      <Loaded from={usePoll(service.alerts)}>
        {(alerts) => (
          <>
            <Alerts title="Open" empty="No alert is open." alerts={alerts.filter((alert) => !alert.ended)} />
            <Alerts title="Ended" empty="No alert has ended yet." alerts={alerts.filter((alert) => alert.ended)} />
          </>
        )}
      </Loaded>
    </Screen>
  );
}

function Alerts({ title, empty, alerts }: { title: string; empty: string; alerts: AlertView[] }) {
  return (
    <Card title={title}>
      <Table
        label={`${title} alerts`}
        rows={alerts.map((alert) => ({ ...alert, text: withDeployment(alert.text, deploymentOf(alert)) }))}
        id={(alert) => alert.id + (alert.ended ?? "")}
        empty={empty}
        columns={{
          Subject: subject,
          Kind: (alert) => spaced(alert.kind),
          Began: (alert) => <Time of={alert.begun} />,
          State: (alert) => (
            <Detailed detail={<UserText>{alert.acknowledged ?? ""}</UserText>}>{state(alert)}</Detailed>
          ),
        }}
        remark={({ text, untold }) => (untold ? `${text}\nThe notification was not delivered: ${untold}` : text)}
        actions={({ id, text, ended, acknowledged, ...alert }) =>
          !ended && (
            <>
              <Remedy kind={alert.kind} subject={alert.subject} />
              <DialogButton
                label={acknowledged === null ? "Acknowledge" : "Change comment"}
                right="operate"
                onSubmit={(values) => service.acknowledge({ id, comment: values.text("comment") })}
              >
                <p>
                  <Message>{text}</Message>
                </p>
                <Field
                  label="Comment"
                  name="comment"
                  required
                  hint="Say what is being done. The alert stays open until its cause is gone."
                />
              </DialogButton>
            </>
          )
        }
      />
    </Card>
  );
}

function subject(alert: AlertView) {
  const name = deploymentOf(alert);
  return (
    <a class="name" href={name ? deploymentLink(name) : "#/cluster"}>
      {alert.subject}
    </a>
  );
}

function state(alert: AlertView) {
  if (alert.ended)
    return (
      <>
        ended <Time of={alert.ended} />
      </>
    );
  if (alert.acknowledged !== null) return <Badge tone="info">acknowledged</Badge>;
  return alert.pending ? <Badge tone="warning">pending</Badge> : <Badge tone="bad">open</Badge>;
}

function TestButton() {
  const [results, setResults] = useState<ChannelTest[]>();
  return (
    <>
      <ActionButton
        label="Send a test notification"
        right="operate"
        action={() => service.testChannels().then(setResults)}
      />
      {results && (
        <Dialog title="Test notification" onClose={() => setResults(undefined)}>
          {results.length === 0 && <p>No notification channel is configured.</p>}
          {results.map(({ channel, error }) => (
            <Notice key={channel} tone={error ? "bad" : "good"}>{`${channel}: ${error ?? "delivered"}`}</Notice>
          ))}
        </Dialog>
      )}
    </>
  );
}
