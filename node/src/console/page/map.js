// The map of regions, and the table of links between them.

import { byId, drawing, element, fillTable } from "./dom.js";
import { health, isSessionCountEstimated, linksOf, liveSessions, regionsOf } from "./topology.js";
import { duration, known, markedCount } from "./units.js";

const LINK_LABELS = { good: "up", warn: "degraded", bad: "down", unknown: "unknown" };
const LABEL_WIDTH = 100;
const BOX = { width: 146, height: 74 };
// With more links than this, only those in trouble have a label.
const LABELS_MAX = 6;

/** The middle of each region's box: on an ellipse, the first one on top. */
function places(names, width, height) {
  const [x, y] = [width / 2 - BOX.width / 2 - 2, height / 2 - BOX.height / 2 - 2];
  const start = names.length === 2 ? Math.PI : -Math.PI / 2;
  return new Map(
    names.map((name, at) => {
      const angle = start + (2 * Math.PI * at) / names.length;
      const reach = names.length === 1 ? 0 : 1;
      return [name, [width / 2 + reach * x * Math.cos(angle), height / 2 + reach * y * Math.sin(angle)]];
    }),
  );
}

function box(cluster, name, nodes, [x, y]) {
  const [left, top] = [x - BOX.width / 2, y - BOX.height / 2];
  const dots = nodes.slice(0, 8).map((node, at) => {
    const [state, words] = health(cluster, node);
    const title = drawing("title", {}, `${node.name}: ${words}`);
    return drawing("circle", { class: state, cx: left + 18 + at * 14, cy: top + 58, r: 5 }, title);
  });
  const sessions = liveSessions(cluster, nodes);
  const isEstimate = isSessionCountEstimated(cluster, nodes);
  const caption = sessions === undefined ? "sessions unknown" : `${markedCount(sessions, isEstimate)} sessions`;
  return drawing(
    "g",
    { class: sessions === undefined ? "unknown" : undefined },
    drawing("rect", { x: left, y: top, width: BOX.width, height: BOX.height, rx: 8 }),
    drawing("text", { class: "name", x: left + 12, y: top + 22 }, name),
    drawing("text", { x: left + 12, y: top + 41 }, caption),
    dots,
  );
}

function line(it, spots, isLabelled) {
  const [[x1, y1], [x2, y2]] = [spots.get(it.from), spots.get(it.to)];
  const text = it.state === "good" ? `lag ${duration(it.lagMs)}` : LINK_LABELS[it.state];
  // On a phone there is no room between the boxes; the table has the lag as well.
  const hasRoom = Math.hypot(x2 - x1, y2 - y1) - BOX.width > LABEL_WIDTH;
  const label = drawing("text", { class: "label", x: (x1 + x2) / 2, y: (y1 + y2) / 2 + 4 }, text);
  return drawing("g", { class: it.state }, drawing("line", { x1, y1, x2, y2 }), isLabelled && hasRoom ? label : undefined);
}

/** Draws the map and the table below it. */
export function showMap(cluster) {
  const regions = regionsOf(cluster);
  const all = linksOf(regions);
  const holder = byId("map");
  const width = Math.max(280, holder.clientWidth);
  const height = regions.size > 2 ? Math.min(340, Math.max(260, width * 0.55)) : 120;
  const spots = places([...regions.keys()], width, height);
  const states = all.map((it) => `; the link between ${it.from} and ${it.to} is ${LINK_LABELS[it.state]}`);
  holder.replaceChildren(
    drawing(
      "svg",
      { viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": `${regions.size} regions${states.join("")}` },
      all.map((it) => line(it, spots, all.length <= LABELS_MAX || it.state !== "good")),
      [...regions].map(([name, nodes]) => box(cluster, name, nodes, spots.get(name))),
    ),
  );
  const row = (it) => [
    `${it.from} – ${it.to}`,
    element("span", { class: it.state }, LINK_LABELS[it.state]),
    known(it.lagMs, duration),
    it.state === "bad" ? "–" : known(it.tripMs, duration),
    known(it.revocationLagMs, duration),
  ];
  byId("links").hidden = all.length === 0;
  fillTable(byId("links"), ["Link", "State", "Replication lag", "Round trip", "Revocation lag"], all.map(row));
}
