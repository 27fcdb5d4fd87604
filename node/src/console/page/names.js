// Displays user and device names, which end users can choose.

import { element } from "./dom.js";

const CHARACTERS_MAX = 160;
// Characters that are invisible, or that reorder the text around them.
const CONTROLS = /[\p{Cc}\p{Bidi_Control}\u200B\u2028\u2029\uFEFF]/gu;

/** The name with its control characters spelled out. A long name loses its middle. */
export function printable(name) {
  const characters = [...name];
  if (characters.length > CHARACTERS_MAX) characters.splice(CHARACTERS_MAX / 2, characters.length - CHARACTERS_MAX, "…");
  const spell = (control) => `[U+${control.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}]`;
  return characters.join("").replace(CONTROLS, spell);
}

/** An element with the name, whose writing direction does not affect the surrounding text. */
export function isolated(name) {
  return element("bdi", {}, printable(name));
}
