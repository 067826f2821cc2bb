// Connects the timeline of a report with the lists of events and the table of the members.

/**
 * @typedef {import('../../../web/console/timeline.js').Timeline} Timeline
 * @typedef {Timeline['data']} Data
 * @typedef {object} Run
 * @property {number} begin The time of the first fact.
 * @property {number} moment The time of the violation.
 * @property {number} end
 * @property {string[]} lanes
 * @property {Data['spans']} spans
 * @property {(Data['marks'][number] & {routine: boolean})[]} marks
 * @property {(NonNullable<Data['arrows']>[number] & {routine: boolean})[]} arrows
 * @property {[number, string][]} states The time of each change of a member, and its cells with `|` between.
 */

/** The first view begins this long before the first fact, and a time in a list opens a view this long. */
const LEAD_MS = 2000,
  DETAIL_MS = 200;

/** @type {(selector: string) => any} */
const find = (selector) => document.querySelector(selector);
/** @type {Run} */
const run = JSON.parse(find('#data').textContent);
/** @type {Timeline} */
const timeline = find('q-timeline');
/** @type {HTMLInputElement[]} */
const [clients, routine] = [find('#clients'), find('#routine')];

function showLayers() {
  const facts = [...run.spans, ...run.marks].filter((item) => item.highlight);
  const named = new Set(facts.map((fact) => fact.lane));
  const lanes = run.lanes.filter((lane) => clients.checked || named.has(lane) || !lane.startsWith('client'));
  timeline.data = {
    from: 0,
    to: run.end * 1.01,
    lanes: lanes.map((id) => ({ id, label: id })),
    spans: run.spans,
    marks: run.marks.filter((mark) => routine.checked || !mark.routine),
    arrows: run.arrows.filter((arrow) => routine.checked || !arrow.routine),
  };
}

/** @param {number} at */
function showStates(at) {
  /** @type {Map<string, string>} */
  const members = new Map();
  for (const [time, cells] of run.states) {
    if (time <= at) members.set(cells.slice(0, cells.indexOf('|')), cells);
  }
  /** @type {HTMLTableSectionElement} */
  const body = find('tbody');
  body.replaceChildren();
  for (const cells of [...members.values()].sort()) {
    const row = body.insertRow();
    for (const text of cells.split('|')) row.insertCell().textContent = text;
  }
  find('caption').textContent = `The members at ${(at / 1000).toFixed(4)} s`;
  timeline.cursor = at;
}

clients.onchange = routine.onchange = showLayers;
timeline.addEventListener('cursor', (event) => showStates(/** @type {CustomEvent} */ (event).detail));
for (const button of document.querySelectorAll('button')) {
  button.onclick = () => {
    const at = Number(button.dataset.at);
    routine.checked = true;
    showLayers();
    timeline.show(at - DETAIL_MS * 0.7, at + DETAIL_MS * 0.3);
    showStates(at);
    find('#timeline').scrollIntoView();
  };
}

clients.checked = !find('header.bad');
showLayers();
timeline.show(run.begin - LEAD_MS, run.moment + (run.moment - run.begin + LEAD_MS) / 10);
showStates(run.moment);
