import { useEffect, useRef } from "preact/hooks";
import { service } from "./api/service";
import { DeploymentPage } from "./deployment/DeploymentPage";
import { SignIn } from "./pages/SignIn";
import { RestorePage } from "./restore/RestorePage";
import { SECTIONS, Sidebar } from "./Sidebar";
import { useLoad } from "./state/requests";
import { route } from "./state/route";
import { apiKey, caller, signOut } from "./state/session";
import { Requires } from "./ui/actions";
import { Screen } from "./ui/layout";
import { Loaded } from "./ui/status";

export function App() {
  return apiKey.value ? <SignedIn key={apiKey.value} /> : <SignIn />;
}

function SignedIn() {
  const loading = useLoad(async () => {
    caller.value = await service.caller();
  });
  if (caller.value) return <Shell />;
  return (
    <main class="sign-in">
      <Loaded from={loading}>{() => null}</Loaded>
      {loading.error && (
        <button type="button" onClick={() => signOut()}>
          Sign out
        </button>
      )}
    </main>
  );
}

function Shell() {
  const main = useRef<HTMLElement>(null);
  const { path } = route.value;
  // A screen reader continues at the new content, as after the load of a page.
  useEffect(
    () =>
      route.subscribe(() => {
        main.current?.focus();
        scrollTo(0, 0);
      }),
    [],
  );
  return (
    <div class="shell">
      <Sidebar onSkip={() => main.current?.focus()} />
      <main ref={main} tabIndex={-1} class="stack">
        <Content key={path.slice(0, 2).join("/")} />
      </main>
    </div>
  );
}

function Content() {
  const [section, id, tab] = route.value.path;
  if (section === "deployments" && id) return <DeploymentPage name={id} tab={tab ?? "timeline"} />;
  if (section === "restores" && id) return <RestorePage id={Number(id)} />;
  const found = SECTIONS.find(({ path }) => path === section);
  if (!found)
    return (
      <Screen title="This page does not exist">
        <a href="#/">Go to the overview</a>
      </Screen>
    );
  return (
    <Requires right={found.right}>
      <found.View />
    </Requires>
  );
}
