// Asks before the user leaves a page on which work depends.

import { useLayoutEffect } from "preact/hooks";

let question: string | undefined;

const letBrowserAsk = (event: Event) => event.preventDefault();

export function mayLeave() {
  return !question || confirm(question);
}

/** While there is a `text`, following a link, signing out and closing the tab need a confirmation. */
export function useLeaveQuestion(text: string | undefined) {
  useLayoutEffect(() => {
    if (!text) return;
    question = text;
    addEventListener("beforeunload", letBrowserAsk);
    return () => {
      question = undefined;
      removeEventListener("beforeunload", letBrowserAsk);
    };
  }, [text]);
}
