// Which collections of a deployment are backed up.

import type { JSX } from "preact";
import type { NamespaceFilter } from "../../generated/api";
import { useDeployment } from "../state/deployment";
import { DialogButton } from "../ui/actions";
import type { FormValues } from "../ui/Form";
import { ListField } from "../ui/fields";
import { Card, Facts } from "../ui/layout";
import { UserText } from "../ui/text";

export function FilterFields({ saved }: { saved?: NamespaceFilter }): JSX.Element {
  return (
    <>
      <ListField
        label="Back up only"
        name="include"
        initial={saved?.include}
        hint="One pattern in each line, such as shop.*. Without any, every collection is backed up."
      />
      <ListField label="Leave out" name="exclude" initial={saved?.exclude} hint="For example *.cache." />
    </>
  );
}

export function filterOf(values: FormValues): NamespaceFilter {
  return { include: values.list("include"), exclude: values.list("exclude") };
}

export function FilterCard(): JSX.Element {
  const { api, view } = useDeployment();
  const change = (
    <DialogButton label="Change filter" right="operate" onSubmit={(values) => api.setFilter(filterOf(values))}>
      <FilterFields saved={view.filter} />
      <p>
        Earlier points in time stay as they are. A collection that enters the backup is missing until it is copied. If
        one leaves it, the trash keeps its last point in time.
      </p>
    </DialogButton>
  );
  const listed = (patterns: string[] | undefined, none: string): JSX.Element | string =>
    patterns?.length ? <UserText>{patterns.join(", ")}</UserText> : none;
  return (
    <Card title="Filter" about="The documents of excluded collections are neither read nor stored." actions={change}>
      <Facts
        of={{ Included: listed(view.filter?.include, "Everything"), Excluded: listed(view.filter?.exclude, "Nothing") }}
      />
    </Card>
  );
}
