// Shows a chart's values under the pointer, or at the step that the arrow keys select. The elements live outside `main`,
// so that updates of the page leave them alone.

const element = (tag, properties) => Object.assign(document.createElement(tag), properties);
const cursor = element("div", { id: "cursor", hidden: true, textContent: " " });
const readout = element("div", { id: "readout", hidden: true });
readout.setAttribute("aria-live", "polite");
document.querySelector("footer").append(cursor, readout);

const stepsOf = (chart) => chart.dataset.readout.split(";");
// The outer element's box would include its labels in some browsers.
const boxOf = (chart) => {
  const lines = [...chart.querySelectorAll("line:not(.tick)")].map((line) => line.getBoundingClientRect());
  return { left: lines[0].left, width: lines[0].width, top: lines[0].top, height: lines.at(-1).top - lines[0].top };
};
let selected = 0;

function describeTime(at, stepMs) {
  const format = (options) =>
    new Intl.DateTimeFormat("en-GB", { weekday: "short", hour: "2-digit", minute: "2-digit", ...options }).formatRange(at, at + stepMs);
  const utc = `${format({ timeZone: "UTC" })} UTC`;
  return new Date(at).getTimezoneOffset() ? `${utc}\n${format({})} local` : utc;
}

function show(chart, index) {
  const [steps, box, stepMs] = [stepsOf(chart), boxOf(chart), Number(chart.dataset.step)];
  selected = Math.max(0, Math.min(steps.length - 1, index));
  const values = steps[selected].split("|");
  const rows = [...chart.parentElement.querySelectorAll(".key")].map((key, place) => {
    const row = element("p", { className: key.className, textContent: key.dataset.label });
    row.append(element("b", { textContent: values[place] }));
    return row;
  });
  const time = describeTime(Number(chart.dataset.first) + selected * stepMs, stepMs);
  readout.replaceChildren(element("p", { className: "muted", textContent: time }), ...(values[0] ? rows : ["Not recorded"]));
  cursor.hidden = readout.hidden = false;
  const x = box.left + (box.width * selected) / (steps.length - 1);
  const left = x > box.left + box.width / 2 ? x - 12 - readout.offsetWidth : x + 12;
  const fitted = Math.max(4, Math.min(left, document.documentElement.clientWidth - readout.offsetWidth - 4));
  Object.assign(cursor.style, { left: `${x + scrollX}px`, top: `${box.top + scrollY}px`, height: `${box.height}px` });
  Object.assign(readout.style, { left: `${fitted + scrollX}px`, top: `${box.top + scrollY}px` });
}

function hide() {
  cursor.hidden = readout.hidden = true;
}

function point({ target, clientX }) {
  const chart = target.closest?.("[data-readout]");
  if (!chart) return hide();
  const box = boxOf(chart);
  show(chart, Math.round(((clientX - box.left) / box.width) * (stepsOf(chart).length - 1)));
}

addEventListener("pointermove", point);
addEventListener("pointerdown", point);
addEventListener("resize", hide);
document.addEventListener("focusout", hide);
document.addEventListener("focusin", ({ target }) => target.matches("[data-readout]:focus-visible") && show(target, Infinity));
addEventListener("keydown", (event) => {
  if (event.key === "Escape") hide();
  const index = { ArrowLeft: selected - 1, ArrowRight: selected + 1, Home: 0, End: Infinity }[event.key];
  if (index === undefined || !event.target.matches("[data-readout]")) return;
  event.preventDefault();
  show(event.target, index);
});
