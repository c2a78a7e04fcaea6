// Documents stay the text that the daemon sent: `JSON.parse` would round 64-bit integers, reorder fields with numeric
// names, and drop duplicate ones.

/** The top-level fields of a document: each name, and its value as Extended JSON. */
export function fieldsOf(json: string): [name: string, value: string][] {
  const fields: [string, string][] = [];
  let [depth, start, colon, inString] = [0, 1, 0, false];
  for (let at = 0; at < json.length; at++) {
    const character = json.charAt(at);
    if (character === "\\") at++;
    if (character === '"') inString = !inString;
    if (inString) continue;
    if (depth === 1 && character === ":") colon = at;
    if (depth === 1 && ",}".includes(character) && colon > start) {
      fields.push([JSON.parse(json.slice(start, colon)), json.slice(colon + 1, at).trim()]);
      start = at + 1;
    }
    if ("{[".includes(character)) depth++;
    if ("}]".includes(character)) depth--;
  }
  return fields;
}

export function idOf(json: string) {
  return fieldsOf(json).find(([name]) => name === "_id")?.[1];
}

/** A value as mongosh prints the most common types. */
export function shellValue(value: string) {
  return value
    .replace(/^\{"\$oid":("\w+")\}$/, "ObjectId($1)")
    .replace(/^\{"\$date":("[^"]+")\}$/, "ISODate($1)")
    .replace(/^\{"\$numberDecimal":("[^"]+")\}$/, "Decimal128($1)");
}
