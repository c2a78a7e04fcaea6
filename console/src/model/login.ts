// The user and the password in a connection string, which the console shows in fields of their own.

export interface Login {
  /** The connection string without user and password. */
  server: string;
  user: string;
  password: string;
}

const CREDENTIALS = /(?<=^mongodb(?:\+srv)?:\/\/)([^:/?]*)(?::([^/?]*))?@/;

/** People forget to encode a percent sign, which then stands for itself. */
function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export function splitLogin(uri: string): Login {
  const [, user = "", password = ""] = uri.match(CREDENTIALS) ?? [];
  return { server: uri.replace(CREDENTIALS, ""), user: decoded(user), password: decoded(password) };
}

/** Without a `user`, a login that was pasted with the connection string stays. */
export function joinLogin({ server, user, password }: Login): string {
  if (!user && password) throw new Error("Enter the user that the password belongs to.");
  if (!user) return server;

  const credentials = encodeURIComponent(user) + (password && `:${encodeURIComponent(password)}`);
  return splitLogin(server).server.replace("://", `://${credentials}@`);
}
