import type { Operation } from "../../generated/api";
import { spaced } from "../model/format";
import { Badge } from "../ui/status";

export function isLoss(operation: Operation) {
  return operation === "delete" || operation === "drop";
}

export function OperationBadge({ operation }: { operation: Operation }) {
  return <Badge tone={isLoss(operation) ? "bad" : undefined}>{spaced(operation)}</Badge>;
}
