import type { AlertView } from "../../generated/api";
import { service } from "../api/service";
import { deploymentOf, remedyOf } from "../model/alerts";
import { deploymentLink } from "../state/route";
import { DialogButton } from "../ui/actions";
import { TypeToConfirm } from "../ui/fields";

/** The button that does what the alert's command does, or that leads to the page for it. */
export function Remedy(alert: Pick<AlertView, "kind" | "subject">) {
  const remedy = remedyOf(alert.kind);
  if (!remedy) return null;

  if (remedy.acceptsClock)
    return (
      <DialogButton label={remedy.label} right="administer" danger onSubmit={service.acceptClock}>
        <p>
          Whatever has expired by the leader's clock will be deleted, also in second copies, and without the trash.
          Check the date on the daemons' machines first.
        </p>
        <TypeToConfirm text="accept" />
      </DialogButton>
    );

  const name = deploymentOf(alert);
  return (
    <a class="button" href={remedy.tab && name ? deploymentLink(name, remedy.tab) : `#/${remedy.page ?? ""}`}>
      {remedy.label}
    </a>
  );
}
