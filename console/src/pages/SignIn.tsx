import { service } from "../api/service";
import { isRedeeming, rolesToChoose, visitProvider } from "../state/provider";
import { useLoad } from "../state/requests";
import { signIn, signOutReason } from "../state/session";
import { ActionButton } from "../ui/actions";
import { Form, type FormValues } from "../ui/Form";
import { Field } from "../ui/fields";
import { Screen } from "../ui/layout";
import { Notice } from "../ui/status";

function submit(values: FormValues) {
  // A pasted key file may have comments around the key.
  const key = values.text("key").match(/hw_\w+/)?.[0];
  signOutReason.value = "";
  if (!key) throw new Error("This is not an API key. A key begins with hw_.");
  signIn(key);
}

/** Shows nothing if the daemons have no identity provider. */
function ProviderButtons() {
  const { data, error } = useLoad(service.signInOffer);
  const url = data?.authorization_url;
  if (isRedeeming.value) return <Notice tone="info">Signing you in…</Notice>;
  if (!url) return <Notice tone="warning">{error}</Notice>;
  if (rolesToChoose.value.length === 0) {
    return <ActionButton label="Use single sign-on" primary action={() => visitProvider(url)} />;
  }
  return (
    <>
      <p>You have several roles. Choose one for this tab.</p>
      {rolesToChoose.value.map((role) => (
        <ActionButton key={role} label={`Continue as ${role}`} action={() => visitProvider(url, role)} />
      ))}
    </>
  );
}

export function SignIn() {
  return (
    <main class="sign-in">
      <span class="brand">Headwater</span>
      <div class="card stack">
        <Screen title="Sign in" about="Continuous backup for MongoDB">
          <ProviderButtons />
          <Form submit="Sign in" onSubmit={submit}>
            <Field
              label="Your API key"
              name="key"
              type="password"
              autocomplete="current-password"
              required
              hint="The key stays in this tab, until you sign out or are inactive for an hour."
            />
            <Notice tone="bad">{signOutReason.value}</Notice>
          </Form>
        </Screen>
      </div>
      <small>
        On a new installation, the first key is in the file <code>admin.key</code> in the daemon’s directory.
      </small>
    </main>
  );
}
