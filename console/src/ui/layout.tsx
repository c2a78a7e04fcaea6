// The frames that pages are made of.

import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";

interface FrameProps {
  title: string;
  about?: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function Screen({ title, badge, about, actions, children }: FrameProps & { badge?: ComponentChildren }) {
  useEffect(() => {
    document.title = `${title} · Headwater`;
  }, [title]);
  return (
    <>
      <header class="heading">
        <div>
          <div class="row">
            <h1>{title}</h1>
            {badge}
          </div>
          {about && <p class="muted">{about}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </>
  );
}

export function Card({ title, about, actions, children }: FrameProps) {
  return (
    <section class="card stack" aria-label={title}>
      <header class="heading">
        <div>
          <h2>
            <bdi>{title}</bdi>
          </h2>
          {about && <p class="muted">{about}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </section>
  );
}

/** Values with their names, as a list or as large figures. Those that are missing are left out. */
export function Facts({ of, large }: { of: Record<string, ComponentChildren>; large?: boolean }) {
  const present = Object.entries(of).filter(([, value]) => value != null && value !== false);
  return (
    <dl class={large ? "figures" : "facts"}>
      {present.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}
