// A person in front of a real Chromium, with a mouse or with the keyboard only.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { bundle } from "../../scripts/bundle.ts";
import { PATIENCE_MS } from "./servers.ts";

/** More stops than any page has. */
const MAX_TABS = 400;

export const WIDE = { width: 1360, height: 920 };
export const NARROW = { width: 360, height: 740 };

export type Device = "mouse" | "keyboard";
type Role = Parameters<Page["getByRole"]>[0];

export function launch() {
  return chromium.launch({
    executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
    args: ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
  });
}

/** Runs `act` in a new browser profile. It fails on a script's error, a breach of the policy, and a foreign request. */
export async function visit(browser: Browser, url: string, device: Device, act: (user: User) => Promise<void>) {
  const page = await browser.newPage({ viewport: WIDE, timezoneId: "Europe/Berlin", reducedMotion: "reduce" });
  page.setDefaultTimeout(PATIENCE_MS);
  const faults: string[] = [];
  page.on("pageerror", (error) => faults.push(String(error)));
  page.on("console", (message) => {
    // Chromium logs every refusal of the API as an error.
    if (message.type() === "error" && !message.text().startsWith("Failed to load")) faults.push(message.text());
  });
  page.on("request", (request) => request.url().includes(url) || faults.push(`a request to ${request.url()}`));
  if (process.env.HEADWATER_CONSOLE === "sources") {
    const { page: body, policy } = await bundle();
    await page.route(`${url}/`, (route) =>
      route.fulfill({ body, contentType: "text/html", headers: { "content-security-policy": policy } }),
    );
  }
  try {
    await page.goto(url);
    await act(new User(page, device));
    assert.deepEqual(faults, []);
  } catch (error) {
    console.error(page.url(), faults, (await page.locator("body").innerText()).slice(0, 3000));
    throw error;
  } finally {
    await page.close();
  }
}

export class User {
  readonly page: Page;
  private readonly device: Device;

  constructor(page: Page, device: Device) {
    this.page = page;
    this.device = device;
  }

  /** Finds a control as a screen reader would. Of a button and the same one in its dialog, it is the latter. */
  find(role: Role, name: string | RegExp, within: Page | Locator = this.page) {
    return within.getByRole(role, { name, exact: true }).last();
  }

  row(...texts: string[]) {
    return texts.reduce((rows, hasText) => rows.filter({ hasText }), this.page.locator("tbody")).first();
  }

  async use(role: Role, name: string | RegExp, within?: Locator) {
    const control = this.find(role, name, within);
    if (this.device === "mouse") return control.click();
    await this.tabTo(control);
    await this.page.keyboard.press(role === "checkbox" ? "Space" : "Enter");
  }

  press(name: string, within?: Locator) {
    return this.use("button", name, within);
  }

  follow(name: string, within?: Locator) {
    return this.use("link", name, within);
  }

  async type(label: string, text: string) {
    const field = this.page.getByLabel(label, { exact: true }).last();
    if (this.device === "mouse") return field.fill(text);
    await this.tabTo(field);
    await this.page.keyboard.press("Control+A");
    await this.page.keyboard.insertText(text);
  }

  confirm(text: string) {
    return this.type(`Type ${text} to confirm`, text);
  }

  sees(text: string | RegExp, within: Page | Locator = this.page) {
    return within.getByText(text).filter({ visible: true }).first().waitFor();
  }

  /** Sends the form of a dialog, and waits until the daemon has accepted it. */
  async submit(name: string) {
    // A part that is still loading would move the button during the click.
    await this.page.locator("dialog .loading").first().waitFor({ state: "detached" });
    await this.press(name, this.page.getByRole("dialog"));
    await this.page.getByRole("dialog").waitFor({ state: "detached" });
  }

  /** Goes to the next step of a wizard. */
  async next(step: string) {
    await this.settled();
    await this.press("Next");
    await this.sees(step, this.page.locator("[aria-current=step]"));
  }

  async signIn(key: string) {
    await this.type("Your API key", key);
    await this.press("Sign in");
  }

  /** Follows a link from outside, such as a bookmark. */
  async open(path: string) {
    await this.page.locator(".shell").waitFor();
    await this.page.evaluate(
      (hash) =>
        location.hash === hash ||
        new Promise((done) => {
          addEventListener("hashchange", () => setTimeout(done), { once: true });
          location.hash = hash;
        }),
      `#/${path}`,
    );
    await this.settled();
  }

  settled() {
    return this.page.locator(".loading").first().waitFor({ state: "detached" });
  }

  /** Whether the browser would refuse to send a form, since a confirmation is missing. */
  async isHeldBack() {
    return (await this.page.locator("form:invalid").count()) > 0;
  }

  shownCommand(label = "The same on the command line") {
    return this.find("figure", label).locator("code").innerText();
  }

  private async tabTo(control: Locator) {
    const element = await control.elementHandle();
    for (let tabs = 0; !(await element?.evaluate((node) => node === document.activeElement)); tabs++) {
      assert.ok(tabs < MAX_TABS, `the Tab key does not reach ${control}`);
      await this.page.keyboard.press("Tab");
    }
  }
}
