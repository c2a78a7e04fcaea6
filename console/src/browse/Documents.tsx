import { useState } from "preact/hooks";
import type { At, QueryRequest } from "../../generated/api";
import { collect, type Lines } from "../api/lines";
import { idOf } from "../model/document";
import { counted, formatBytes } from "../model/format";
import { instantText } from "../model/instant";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { deploymentLink } from "../state/route";
import { ActionButton, Dialog } from "../ui/actions";
import { DOWNLOAD_MAX_BYTES, saveFile } from "../ui/download";
import { Form, type FormValues } from "../ui/Form";
import { Field } from "../ui/fields";
import { Card } from "../ui/layout";
import { More } from "../ui/lists";
import { Loaded, Notice, Remarks } from "../ui/status";
import { DocumentView } from "./DocumentView";
import { Versions } from "./Versions";

/** About two screens of documents. A query cannot continue, so each further one asks for twice as many. */
const FIRST_DOCUMENTS = 20;

export function Documents({ at, namespace }: { at: At; namespace: string }) {
  const { api, name } = useDeployment();
  const [criteria, setCriteria] = useState<Partial<QueryRequest>>({});
  const request = { ...criteria, at, namespace };
  const link = (tab: string) => deploymentLink(name, tab, { at: instantText(at), ns: namespace });
  const find = ({ text }: FormValues) =>
    setCriteria({ filter: text("filter") || null, sort: text("sort") || null, projection: text("projection") || null });
  const actions = (
    <>
      <a class="button" href={link("compare")}>
        Compare
      </a>
      <a class="button" href={link("restore")}>
        Restore collection
      </a>
      <ActionButton
        label="Download"
        right="restore"
        action={() => download(`${namespace}.json`, api.query({ ...request, canonical: true }))}
      />
    </>
  );
  return (
    <Card title={namespace} actions={actions}>
      <div class="inline-form">
        <Form submit="Find" onSubmit={find}>
          <Field label="Filter" name="filter" placeholder="{ total: { $gt: 100 } }" />
          <Field label="Sort" name="sort" placeholder="{ _id: 1 }" />
          <Field label="Projection" name="projection" placeholder="{ total: 1 }" />
        </Form>
      </div>
      <Results key={JSON.stringify(request)} request={request} />
    </Card>
  );
}

/** Saves one document per line, as mongoimport reads them. */
async function download(file: string, lines: Lines) {
  const parts: string[] = [];
  let size = 0;
  for await (const line of lines) {
    if (!("document" in line)) continue;
    parts.push(`${line.document}\n`);
    size += line.document.length;
    if (size > DOWNLOAD_MAX_BYTES)
      throw new Error(
        `The console downloads at most ${formatBytes(DOWNLOAD_MAX_BYTES)}. Use a filter, or \`headwater query\`.`,
      );
  }
  saveFile(file, new Blob(parts, { type: "application/json" }));
}

function Results({ request }: { request: QueryRequest }) {
  const { api } = useDeployment();
  const [limit, setLimit] = useState(FIRST_DOCUMENTS);
  const [opened, setOpened] = useState<string>();
  const loading = useLoad(
    async (abort) => ({ asked: limit, ...(await collect(api.query({ ...request, limit }, abort))) }),
    limit,
  );
  return (
    <Loaded from={loading}>
      {({ document: documents = [], remark, truncated, asked }) => (
        <>
          <Remarks of={remark} />
          <small role="status">
            {(truncated || documents.length === asked) && "The first "}
            {counted(documents.length, "document")}
          </small>
          {documents.map((json, index) => {
            const id = idOf(json);
            return (
              <DocumentView key={index} json={json}>
                {id && (
                  <button type="button" onClick={() => setOpened(id)}>
                    History
                  </button>
                )}
              </DocumentView>
            );
          })}
          {documents.length === asked && <More shown={asked} onMore={() => setLimit(asked * 2)} />}
          <Notice tone="info">
            {truncated &&
              "The page has reached its size limit. Use a filter or a projection, or download the documents."}
          </Notice>
          {opened && (
            <Dialog title="History of the document" onClose={() => setOpened(undefined)}>
              <Versions request={{ namespace: request.namespace, id: opened }} />
            </Dialog>
          )}
        </>
      )}
    </Loaded>
  );
}
