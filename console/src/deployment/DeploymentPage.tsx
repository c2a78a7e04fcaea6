import type { ComponentType } from "preact";
import { deploymentApi } from "../api/deployment";
import { service } from "../api/service";
import { BrowseTab } from "../browse/BrowseTab";
import { CompareTab } from "../browse/CompareTab";
import { ALERTS_POLL_MS, deploymentOf } from "../model/alerts";
import { hostsOf } from "../model/commands";
import { behindText } from "../model/format";
import { Remedy } from "../pages/Remedy";
import { FollowerSummary } from "../restore/Follower";
import { RestoreTab } from "../restore/RestoreTab";
import { RewindTab } from "../restore/RewindTab";
import { StandbyTab } from "../restore/StandbyTab";
import { UndoTab } from "../restore/UndoTab";
import { DeploymentContext, isConnecting, kindOf, lastBehind } from "../state/deployment";
import { usePoll } from "../state/requests";
import { deploymentLink, route } from "../state/route";
import { may, type Right } from "../state/session";
import { TimelineTab } from "../timeline/TimelineTab";
import { ActionButton, Requires } from "../ui/actions";
import { Screen } from "../ui/layout";
import { Loaded, Notice, Remarks, StateBadge, toneOf } from "../ui/status";
import { GrowthTab } from "./GrowthTab";
import { HoldsTab } from "./HoldsTab";
import { MaintenanceTab } from "./MaintenanceTab";
import { ScheduleTab } from "./ScheduleTab";
import { SettingsTab } from "./SettingsTab";
import { SnapshotsTab } from "./SnapshotsTab";

/** A tab that `needsLink` is listed only while it is open. */
const TABS: { title: string; View: ComponentType; right?: Right; needsLink?: boolean }[] = [
  { title: "Timeline", View: TimelineTab },
  { title: "Browse", View: BrowseTab, right: "restore" },
  { title: "Compare", View: CompareTab, right: "restore" },
  { title: "Restore", View: RestoreTab, right: "restore" },
  { title: "Rewind", View: RewindTab, right: "restore" },
  { title: "Undo", View: UndoTab, right: "restore", needsLink: true },
  { title: "Standby", View: StandbyTab, right: "restore" },
  { title: "Snapshots", View: SnapshotsTab },
  { title: "Growth", View: GrowthTab },
  { title: "Schedule", View: ScheduleTab },
  { title: "Holds", View: HoldsTab },
  { title: "Maintenance", View: MaintenanceTab },
  { title: "Settings", View: SettingsTab },
];

export function DeploymentPage({ name, tab }: { name: string; tab: string }) {
  const current = TABS.find(({ title }) => title.toLowerCase() === tab);
  const behind = lastBehind.value?.name === name && lastBehind.value.behind;
  return (
    <Loaded from={usePoll(deploymentApi(name).show)}>
      {(view) => (
        <Screen
          title={view.name}
          badge={view.backup && !isConnecting(view) && <StateBadge state={view.backup.state} />}
          about={`${kindOf(view)} · ${hostsOf(view.uri)}`}
          actions={
            view.state !== "active" && (
              <ActionButton label="Start backup" right="operate" primary action={deploymentApi(name).restart} />
            )
          }
        >
          {view.backup?.troubles.map(({ state, reason }, index) => (
            <Notice key={index} tone={toneOf(state)}>
              {reason}
            </Notice>
          ))}
          {view.warnings?.map((warning) => (
            <Notice key={warning} tone="warning">
              {warning}
            </Notice>
          ))}
          {behind && <Notice tone="warning">{behindText(behind)}</Notice>}
          <OtherAlerts name={view.name} />
          {view.followers?.map((follower) => (
            <FollowerSummary key={follower.restore} follower={follower} />
          ))}
          <nav class="tabs" aria-label="Deployment">
            {TABS.filter((one) => may(one.right) && (!one.needsLink || one === current)).map(({ title }) => (
              <a
                key={title}
                href={deploymentLink(name, title.toLowerCase())}
                aria-current={title === current?.title && "page"}
              >
                {title}
              </a>
            ))}
          </nav>
          <DeploymentContext.Provider value={view}>
            {current ? (
              <Requires right={current.right}>
                <current.View key={route.value.address} />
              </Requires>
            ) : (
              <p class="empty">This page does not exist.</p>
            )}
          </DeploymentContext.Provider>
        </Screen>
      )}
    </Loaded>
  );
}

/** Alerts that the state does not show, such as a loss of data at a source that is protected. */
function OtherAlerts({ name }: { name: string }) {
  const { data = [] } = usePoll(service.alerts, null, ALERTS_POLL_MS);
  const open = data.filter(
    (alert) => deploymentOf(alert) === name && !alert.state && !alert.ended && alert.acknowledged === null,
  );
  if (open.length === 0) return null;

  const kinds = [...new Set(open.map(({ kind }) => kind))];
  return (
    <>
      <Remarks of={open.map(({ text }) => text)} />
      <div class="row">
        {kinds.map((kind) => (
          <Remedy key={kind} kind={kind} subject={name} />
        ))}
      </div>
    </>
  );
}
