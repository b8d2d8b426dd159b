// Keeps a page up to date by fetching its own URL and changing only what differs, so that focus, scroll position and
// selection stay. The server formats all values; this script never reads one.

const FEED_ROWS_MAX = 500;
// A forgotten tab must not keep a node busy.
const SEARCH_STEPS_MAX = 120;
const RESPONSE_TIMEOUT_MS = 15000;

const byId = (id) => document.getElementById(id);
const main = byId("main");
const feed = () => main.querySelector("[data-newest]");
let isPaused = false;

function addLocalTimes(root) {
  for (const time of root.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    if (!date.getTimezoneOffset()) continue;
    const day = date.getDate() === date.getUTCDate() ? {} : { month: "short", day: "numeric" };
    time.append(` (${date.toLocaleTimeString([], { hourCycle: "h23", ...day })} local)`);
  }
}

function holdsSelection(element) {
  const selection = getSelection();
  return element.querySelector(":checked") || (!selection.isCollapsed && selection.containsNode(element, true));
}

function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  if (shown.nodeType !== Node.ELEMENT_NODE) {
    shown.nodeValue = fresh.nodeValue;
  } else if (fresh.dataset.added) {
    extendFeed(shown, fresh);
  } else if (!(shown.matches("table, p, pre, dd") && holdsSelection(shown))) {
    updateAttributes(shown, fresh);
    updateChildren(shown, fresh);
  }
}

function updateAttributes(shown, fresh) {
  for (const name of shown.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) shown.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
}

// Pairs children by tag and key, and those without a key in their order. Text is reinserted where it is out of
// place, because moving an element would take the focus from it.
function updateChildren(shown, fresh) {
  const kind = (node) => `${node.nodeName} ${node.dataset?.key}`;
  const unused = new Map();
  for (const node of shown.childNodes) unused.set(kind(node), [...(unused.get(kind(node)) ?? []), node]);
  const pairs = [...fresh.childNodes].map((node) => [unused.get(kind(node))?.shift(), node]);
  for (const node of [...unused.values()].flat()) node.remove();
  pairs.forEach(([old, node], place) => {
    while (old?.nodeType === Node.ELEMENT_NODE && shown.childNodes[place].nodeType === Node.TEXT_NODE) {
      shown.childNodes[place].remove();
    }
    if (old) update(old, node);
    if (shown.childNodes[place] !== (old ?? node)) shown.insertBefore(old ?? node, shown.childNodes[place] ?? null);
  });
}

// New entries wait while somebody reads further down or has selected something.
function extendFeed(shown, fresh) {
  const added = Number(fresh.dataset.added);
  const isBusy = shown.getBoundingClientRect().top < 0 || holdsSelection(shown) || shown.matches(":focus-within");
  byId("waiting").hidden = !(added && isBusy);
  byId("waiting").textContent = `${added.toLocaleString("en")} new`;
  if (!added || isBusy) return;
  const body = shown.tBodies[0];
  const rows = [...fresh.tBodies[0].rows];
  for (const row of rows) row.classList.add("arrived");
  body.prepend(...rows);
  shown.dataset.newest = fresh.dataset.newest;
  while (body.rows.length > FEED_ROWS_MAX) body.lastElementChild.remove();
}

// Only the browser knows where the feed ends.
function linkOlderEntries() {
  const older = feed()?.parentElement.querySelector(".more a");
  if (older) older.search = older.search.replace(/&to=.*/, `&to=${feed().tBodies[0].lastElementChild.dataset.key}`);
}

function headlines() {
  const banners = [...document.querySelectorAll(".banner:not([hidden]) .headline")];
  return banners.map((headline) => headline.textContent).join(" ");
}

async function fetchPage(url = new URL(location)) {
  if (feed()) url.search += `&after=${feed().dataset.newest}`;
  try {
    const response = await fetch(url, { headers: { "Rivermark-Refresh": "1" }, signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) });
    // The login has ended.
    if (response.redirected) location.reload();
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    return page.getElementById("account") && page;
  } catch {
    return null;
  }
}

async function refresh() {
  const page = await fetchPage();
  const [before, focused] = [headlines(), document.activeElement];
  byId("offline").hidden = Boolean(page);
  if (page) {
    addLocalTimes(page);
    document.title = page.title;
    for (const part of ["main", "nav", "#account"]) update(document.querySelector(part), page.querySelector(part));
    linkOlderEntries();
    main.querySelectorAll("form").forEach(offerActions);
    if (document.activeElement !== focused) focused.focus({ preventScroll: true });
  }
  if (headlines() !== before) byId("announcement").textContent = headlines();
}

async function keepRefreshing(ms) {
  for (;;) {
    await new Promise((wake) => {
      setTimeout(wake, ms);
      document.onvisibilitychange = wake;
    });
    if (!document.hidden && !isPaused) await refresh();
  }
}

// A node searches for a moment per request. This asks for the following steps, and adds their rows to those shown.
async function keepSearching() {
  const button = byId("pause");
  button.textContent = "Stop searching";
  button.hidden = false;
  button.onclick = () => (button.hidden = true);
  for (let step = 0; step < SEARCH_STEPS_MAX && main.dataset.continuation && !button.hidden; step++) {
    const page = await fetchPage(new URL(main.dataset.continuation, location));
    byId("offline").hidden = Boolean(page);
    if (!page) break;
    addLocalTimes(page);
    const fresh = page.querySelector("main");
    if (!("continuation" in fresh.dataset)) {
      main.querySelector(".banners").prepend(...fresh.querySelectorAll(".banner"));
      break;
    }
    fresh.querySelector("tbody")?.prepend(...[...main.querySelectorAll("tbody tr")].map((row) => row.cloneNode(true)));
    update(main, fresh);
  }
  button.hidden = true;
  byId("announcement").textContent = headlines();
}

byId("pause").onclick = ({ target }) => {
  isPaused = !isPaused;
  target.textContent = isPaused ? "Resume updates" : "Pause updates";
};

byId("waiting").onclick = () => {
  getSelection().removeAllRanges();
  feed()?.parentElement.scrollIntoView();
};

// An action is offered if it applies to one of the selected entries.
function offerActions(form) {
  const selected = [...form.querySelectorAll("[data-excluded]:checked")];
  for (const button of form.querySelectorAll("button[name=do]")) {
    button.disabled = selected.length > 0 && selected.every((box) => box.dataset.excluded.split(" ").includes(button.value));
  }
}

main.onclick = ({ target }) => {
  if (target.matches(".select-all")) {
    const boxes = [...target.form.querySelectorAll("[type=checkbox]")];
    const wanted = boxes.some((box) => !box.checked);
    for (const box of boxes) box.checked = wanted;
  }
  if (target.form) offerActions(target.form);
};

// A confirmation belongs to the id that was previewed, not to one that was typed since.
main.oninput = ({ target }) => {
  const confirmation = target.name === "from" && main.querySelector("form.dangerous");
  if (confirmation) confirmation.hidden = target.value !== target.defaultValue;
};

addLocalTimes(document);
if (main.dataset.continuation) keepSearching();
if (main.dataset.refresh) {
  byId("pause").hidden = false;
  keepRefreshing(Number(main.dataset.refresh));
}
