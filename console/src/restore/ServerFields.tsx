import { useId } from "preact/hooks";
import { joinLogin, splitLogin } from "../model/login";
import { useDeployment } from "../state/deployment";
import type { FormValues } from "../ui/Form";
import { Field } from "../ui/fields";

interface Props {
  /** What the user has entered before. */
  uri: string;
  hint: string;
}

/** Asks for a server and its login, and suggests the source. `uriOf` reads the answer. */
export function ServerFields({ uri, hint }: Props) {
  const { view } = useDeployment();
  const suggestions = useId();
  const { server, user, password } = splitLogin(uri);
  return (
    <>
      <Field
        label="Connection string"
        name="server"
        required
        defaultValue={server}
        list={suggestions}
        placeholder="mongodb://host/"
        hint={hint}
      />
      <datalist id={suggestions}>
        <option value={splitLogin(view.uri).server}>The source of {view.name}</option>
      </datalist>
      <div class="pair">
        <Field label="User (optional)" name="user" defaultValue={user} />
        <Field
          label="Password (optional)"
          name="password"
          type="password"
          autocomplete="new-password"
          defaultValue={password}
        />
      </div>
    </>
  );
}

/** The same for an undo or a rewind. They write to the source, so its hosts are filled in. */
export function SourceFields({ uri }: Pick<Props, "uri">) {
  const { view } = useDeployment();
  return (
    <ServerFields
      uri={uri || splitLogin(view.uri).server}
      hint="The daemon connects to the source with it. The user needs the role readWrite on the database."
    />
  );
}

export function uriOf(values: FormValues): string {
  return joinLogin({
    server: values.text("server"),
    user: values.text("user"),
    password: values.untrimmed("password"),
  });
}
