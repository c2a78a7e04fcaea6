/** A browser holds a download until it is complete, and 1 GiB fits on any laptop. The command line has no limit. */
export const DOWNLOAD_MAX_BYTES = 1 << 30;
/** Time for the browser to begin saving. */
const RELEASE_AFTER_MS = 60_000;

export function saveFile(name: string, content: Blob) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(content);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), RELEASE_AFTER_MS);
}
