// Lists that grow as the user scrolls.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Message } from "./text";

/** About two screens. */
export const PAGE_ITEMS = 50;

/** The end of a list. It asks for more when it comes into view, and again whenever `shown` has grown. */
export function More({ shown, onMore }: { shown: number; onMore: () => void }) {
  const button = useRef<HTMLButtonElement>(null);
  // A new observer reports whether the end is still in view.
  useEffect(() => {
    const observer = new IntersectionObserver((entries) => entries.at(-1)?.isIntersecting && button.current?.click());
    if (button.current) observer.observe(button.current);
    return () => observer.disconnect();
  }, [shown]);
  return (
    <button type="button" class="more" ref={button} onClick={onMore}>
      Show more
    </button>
  );
}

/** The part of `items` that is drawn, and what to put after it. `load` fetches further items, if there are any. */
export function useGrowing<T>(items: T[], load?: () => void) {
  const [most, setMost] = useState(PAGE_ITEMS);
  const shown = items.slice(0, most);
  function grow() {
    setMost(shown.length + PAGE_ITEMS);
    if (shown.length === items.length) load?.();
  }
  const more = (shown.length < items.length || load) && <More shown={shown.length} onMore={grow} />;
  return [shown, more] as const;
}

interface TableProps<T> {
  label: string;
  rows: T[];
  id: (row: T) => string | number;
  /** The cells, by the titles of their columns. */
  columns: Record<string, (row: T) => ComponentChildren>;
  actions?: (row: T) => ComponentChildren;
  /** A message below a row, across all columns. */
  remark?: (row: T) => string | null | undefined;
  empty: string;
  /** Loads further rows, if there are any. */
  onMore?: () => void;
}

export function Table<T>({ label, rows, id, columns, actions, remark, empty, onMore }: TableProps<T>) {
  const [shown, more] = useGrowing(rows, onMore);
  const cells = Object.entries(columns);
  if (rows.length === 0) return <p class="empty">{empty}</p>;
  return (
    <div class="table">
      <table aria-label={label}>
        <thead>
          <tr>
            {cells.map(([title]) => (
              <th key={title} scope="col">
                {title}
              </th>
            ))}
            {actions && (
              <th scope="col">
                <span class="visually-hidden">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        {shown.map((row) => {
          const text = remark?.(row);
          return (
            <tbody key={id(row)}>
              <tr>
                {cells.map(([title, cell]) => (
                  <td key={title} data-title={title}>
                    <div>{cell(row) ?? "–"}</div>
                  </td>
                ))}
                {actions && (
                  <td>
                    <div class="row actions">{actions(row)}</div>
                  </td>
                )}
              </tr>
              {text && (
                <tr class="remark">
                  <td colSpan={cells.length + (actions ? 1 : 0)}>
                    <p>
                      <Message>{text}</Message>
                    </p>
                  </td>
                </tr>
              )}
            </tbody>
          );
        })}
      </table>
      {more}
    </div>
  );
}
