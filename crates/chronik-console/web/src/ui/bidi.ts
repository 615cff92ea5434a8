// Keeps a user's text from changing the direction of the text beside it.

import { options } from "preact";

/** The embeddings, overrides and isolates of Unicode's bidirectional algorithm. */
const CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

/** From now on every page shows these characters as escapes, as the command line does. */
export function escapeDirectionControls(): void {
  options.vnode = (vnode): void => {
    // The props of a text node are its text.
    const node: { props: unknown } = vnode;
    if (typeof node.props === "string") {
      node.props = node.props.replace(CONTROLS, (control) => `\\u{${control.charCodeAt(0).toString(16)}}`);
    }
  };
}
