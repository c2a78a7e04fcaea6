import {
  ArchiveRestore,
  Bell,
  HardDrive,
  KeyRound,
  LayoutDashboard,
  LogOut,
  type LucideIcon,
  Menu,
  RadioTower,
  ScrollText,
  Server,
  Trash2,
} from "lucide-preact";
import type { ComponentType } from "preact";
import { useState } from "preact/hooks";
import { service } from "./api/service";
import { ALERTS_POLL_MS } from "./model/alerts";
import { AgentsPage } from "./pages/AgentsPage";
import { AlertsPage } from "./pages/AlertsPage";
import { AuditPage } from "./pages/AuditPage";
import { ClusterPage } from "./pages/ClusterPage";
import { KeysPage } from "./pages/KeysPage";
import { OverviewPage } from "./pages/OverviewPage";
import { StoresPage } from "./pages/StoresPage";
import { TrashPage } from "./pages/TrashPage";
import { RestoresPage } from "./restore/RestoresPage";
import { mayLeave } from "./state/leaving";
import { theme, timeZone } from "./state/preferences";
import { usePoll } from "./state/requests";
import { route } from "./state/route";
import { caller, may, type Right, signOut } from "./state/session";
import { Select } from "./ui/fields";
import { Detailed } from "./ui/text";

export const SECTIONS: { path: string; title: string; Icon: LucideIcon; View: ComponentType; right?: Right }[] = [
  { path: "", title: "Overview", Icon: LayoutDashboard, View: OverviewPage },
  { path: "restores", title: "Restores", Icon: ArchiveRestore, View: RestoresPage },
  { path: "alerts", title: "Alerts", Icon: Bell, View: AlertsPage },
  { path: "trash", title: "Trash", Icon: Trash2, View: TrashPage },
  { path: "cluster", title: "Cluster", Icon: Server, View: ClusterPage },
  { path: "agents", title: "Agents", Icon: RadioTower, View: AgentsPage },
  { path: "stores", title: "Stores", Icon: HardDrive, View: StoresPage },
  { path: "keys", title: "API keys", Icon: KeyRound, View: KeysPage, right: "audit" },
  { path: "audit", title: "Audit log", Icon: ScrollText, View: AuditPage, right: "audit" },
];

export function Sidebar({ onSkip }: { onSkip: () => void }) {
  const [isOpen, setOpen] = useState(false);
  const [section] = route.value.path;
  const current = section === "deployments" ? "" : section;
  return (
    <header class="sidebar" data-open={isOpen}>
      <button type="button" class="skip" onClick={onSkip}>
        Skip to the content
      </button>
      <div class="heading">
        <a class="brand" href="#/">
          Headwater
        </a>
        <button
          type="button"
          class="icon menu"
          aria-label="Menu"
          aria-expanded={isOpen}
          onClick={() => setOpen(!isOpen)}
        >
          <Menu />
        </button>
      </div>
      <nav aria-label="Main">
        {SECTIONS.filter(({ right }) => may(right)).map(({ path, title, Icon }) => (
          <a key={path} href={`#/${path}`} aria-current={path === current && "page"} onClick={() => setOpen(false)}>
            <Icon />
            {title}
            {path === "alerts" && <OpenAlerts />}
          </a>
        ))}
      </nav>
      <Account />
    </header>
  );
}

function OpenAlerts() {
  const count = usePoll(() => service.overview({ limit: 1 }), null, ALERTS_POLL_MS).data?.open_alerts;
  if (!count) return null;
  return (
    <span class="badge" data-tone="bad">
      {`${count} open`}
    </span>
  );
}

function Account() {
  const local = `Local (${Intl.DateTimeFormat().resolvedOptions().timeZone})`;
  return (
    <div class="account stack">
      <Select
        label="Times"
        options={{ local, utc: "UTC" }}
        value={timeZone.value}
        onValue={(value) => {
          timeZone.value = value;
        }}
      />
      <Select
        label="Theme"
        options={{ system: "System", light: "Light", dark: "Dark" }}
        value={theme.value}
        onValue={(value) => {
          theme.value = value;
        }}
      />
      <div class="heading">
        <div>
          <Detailed detail={caller.value?.role}>{caller.value?.name}</Detailed>
        </div>
        <button
          type="button"
          class="icon"
          aria-label="Sign out"
          title="Sign out"
          onClick={() => mayLeave() && signOut()}
        >
          <LogOut />
        </button>
      </div>
    </div>
  );
}
