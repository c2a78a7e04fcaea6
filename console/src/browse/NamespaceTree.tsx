import { ChevronDown, ChevronRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import type { At, NamespacesRequest, NamespaceView } from "../../generated/api";
import { counted, formatBytes } from "../model/format";
import { useDeployment } from "../state/deployment";
import { useLoad } from "../state/requests";
import { SearchBox } from "../ui/fields";
import { More, PAGE_ITEMS } from "../ui/lists";
import { Loaded } from "../ui/status";

interface Props {
  /** An instant that does not move, so that all pages fit together. */
  at: At;
  member?: string;
  /** A collection. Its database is open from the start. */
  current?: string;
  collection: (name: string, label: string) => ComponentChildren;
  /** What stands above the collections of an open database. */
  database?: (name: string) => ComponentChildren;
}

/** The databases and collections of an instant. Only those that the user opens and scrolls to are loaded. */
export function NamespaceTree(props: Props) {
  const [search, setSearch] = useState("");
  const request = { at: props.at, replica_set: props.member, search, databases: !search };
  return (
    <div class="tree">
      <SearchBox label="Search collections" onSearch={setSearch} />
      <div>
        <Pages key={JSON.stringify(request)} request={request}>
          {(view) =>
            search ? (
              <Entry view={view}>{props.collection(view.name, view.name)}</Entry>
            ) : (
              <Database view={view} {...props} />
            )
          }
        </Pages>
      </div>
    </div>
  );
}

function Database({ view, at, member, current, collection, database }: Props & { view: NamespaceView }) {
  const [isOpen, setOpen] = useState(current?.startsWith(`${view.name}.`) ?? false);
  return (
    <>
      <Entry view={view}>
        <button type="button" class="name" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          {isOpen ? <ChevronDown /> : <ChevronRight />}
          <bdi>{view.name}</bdi>
        </button>
      </Entry>
      {isOpen && (
        <div class="branch">
          {database && <div class="entry">{database(view.name)}</div>}
          <Pages request={{ at, replica_set: member, database: view.name }}>
            {(inner) => <Entry view={inner}>{collection(inner.name, inner.name.slice(view.name.length + 1))}</Entry>}
          </Pages>
        </div>
      )}
    </>
  );
}

function Entry({ view, children }: { view: NamespaceView; children: ComponentChildren }) {
  return (
    <div class="entry">
      {children}
      <small title={formatBytes(view.bytes)}>
        {view.is_estimate && "about "}
        {counted(view.documents, "doc")}
      </small>
    </div>
  );
}

function Pages({
  request,
  children,
}: {
  request: NamespacesRequest;
  children: (view: NamespaceView) => ComponentChildren;
}) {
  const { api } = useDeployment();
  const [earlier, setEarlier] = useState<NamespaceView[]>([]);
  const loading = useLoad(async (abort) => {
    const page = await api.namespaces({ ...request, offset: earlier.length, limit: PAGE_ITEMS }, abort);
    return { views: [...earlier, ...page.namespaces], matching: page.matching };
  }, earlier.length);
  return (
    <Loaded from={loading}>
      {({ views, matching }) => (
        <>
          {matching === 0 && <p class="empty">No collection was found.</p>}
          <ul>
            {views.map((view) => (
              <li key={view.name}>{children(view)}</li>
            ))}
          </ul>
          {views.length < matching && <More shown={views.length} onMore={() => setEarlier(views)} />}
        </>
      )}
    </Loaded>
  );
}
