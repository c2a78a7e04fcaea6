import assert from "node:assert/strict";
import { after, test } from "node:test";
import checker from "axe-core";
import { startShop } from "./environment/shop.ts";
import { stageMistake, tour } from "./environment/tour.ts";
import { NARROW, WIDE } from "./environment/user.ts";

declare const axe: typeof checker;

const shop = await startShop();
after(shop.stop);

test("axe finds no fault on any page, light and wide or dark and narrow, and nothing is wider than the screen", async () => {
  const before = await stageMistake(shop, 0);
  const faults: string[] = [];
  await shop.visit("mouse", async (user) => {
    const { page } = user;
    await page.evaluate(checker.source);
    await tour(user, shop, before, async (name) => {
      for (const [colorScheme, size] of [
        ["dark", NARROW],
        ["light", WIDE],
      ] as const) {
        await page.emulateMedia({ colorScheme });
        await page.setViewportSize(size);
        const found = await page.evaluate(async () => {
          const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
          const wide = [...document.querySelectorAll("html, dialog, .table")].filter(
            (box) => box.scrollWidth > box.clientWidth,
          );
          return [
            ...violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
            ...wide.map((box) => `${box.tagName} is too wide`),
          ];
        });
        faults.push(...found.map((fault) => `${name}, ${colorScheme}: ${fault}`));
      }
    });
  });
  assert.deepEqual(faults, []);
});
