// Answers about the past, which have one JSON document per line.

import type { PastLine } from "../../generated/api";

/** A page holds at most this much of an answer: two documents of the largest size. */
const MAX_CHARACTERS = 32 << 20;

export type Lines = AsyncGenerator<PastLine>;

/** The lines of an answer. It fails unless the daemon says that the answer is complete. */
export async function* linesOf(request: Promise<{ response: Response }>): Lines {
  const reader = (await request).response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  try {
    while (reader) {
      const chunk = await reader.read().catch(() => undefined);
      if (!chunk || chunk.done) break;
      const texts = chunk.value.split("\n");
      texts[0] = unfinished + texts[0];
      unfinished = texts.pop() ?? "";
      for (const text of texts) {
        const line: PastLine = JSON.parse(text);
        if ("error" in line) throw new Error(line.error.message);
        if ("end" in line) return;
        yield line;
      }
    }
    throw new Error("The connection ended before the response was complete. Try again.");
  } finally {
    // The daemon stops its work when the reader disconnects.
    reader?.cancel().catch(() => {});
  }
}

type KindOf<Line> = Line extends unknown ? keyof Line : never;
type ByKind = { [Kind in KindOf<PastLine>]?: Extract<PastLine, Record<Kind, unknown>>[Kind][] };

/** Groups lines by their kind. It stops at more than `most` of one kind, or more than a page should hold. */
export async function collect(lines: Lines, most = Infinity): Promise<ByKind & { truncated: boolean }> {
  const found: Record<string, unknown[]> = {};
  let size = 0;
  for await (const line of lines) {
    if ("progress" in line) continue;
    for (const [kind, value] of Object.entries(line)) {
      found[kind] ??= [];
      if (size > MAX_CHARACTERS || found[kind].length >= most) return { ...found, truncated: true };
      found[kind].push(value);
      size += JSON.stringify(value).length;
    }
  }
  return { ...found, truncated: false };
}
