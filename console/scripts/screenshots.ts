// Writes screenshots of every page into `target/screenshots`, and those of the README into `docs/images`.

import { startShop } from "../tests/environment/shop.ts";
import { stageMistake, tour } from "../tests/environment/tour.ts";
import { NARROW, WIDE } from "../tests/environment/user.ts";

const IN_README: Record<string, string> = { "timeline-light-wide": "timeline", "restore-review-dark-wide": "restore" };
const FOLDER = "../target/screenshots";
/** Marks that are this far apart do not overlap on the timeline. */
const PAUSE_MS = 4000;

const shop = await startShop();
try {
  const before = await stageMistake(shop, PAUSE_MS);
  await shop.visit("mouse", (user) =>
    tour(user, shop, before, async (name) => {
      const { page } = user;
      const fullPage = !(await page.getByRole("dialog").isVisible());
      for (const [width, size] of Object.entries({ narrow: NARROW, wide: WIDE })) {
        await page.setViewportSize(size);
        await page.evaluate(() => scrollTo(0, 0));
        for (const colorScheme of ["dark", "light"] as const) {
          await page.emulateMedia({ colorScheme });
          const file = `${name}-${colorScheme}-${width}`;
          await page.screenshot({ path: `${FOLDER}/${file}.png`, fullPage });
          if (file in IN_README) await page.screenshot({ path: `../docs/images/${IN_README[file]}.png` });
        }
      }
    }),
  );
} finally {
  await shop.stop();
}
console.log("The screenshots are in target/screenshots.");
