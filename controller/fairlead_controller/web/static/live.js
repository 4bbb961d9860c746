// Keeps the page up to date. The controller sends HTML fragments, and each replaces the element with the same id.

const SILENCE_TIMEOUT_SECONDS = 15; // Three heartbeat intervals.
const BUSY_RETRY_SECONDS = 15;
const MAX_LOG_LINES = 10000;
const FOCUSABLE = "a, button, [tabindex]";

const policy = window.trustedTypes?.createPolicy("fairlead", { createHTML: (html) => html });
const byId = (id) => document.getElementById(id);
const pending = new Map();
let { version } = document.body.dataset;
let lastEventAt = new Date();
let source, timer;

function connect() {
  source = new EventSource(`/live/${version}${location.pathname}${location.search}`);
  source.onopen = () => byId("log")?.replaceChildren(); // The server sends the last log lines again.
  source.onerror = handleDisconnect;
  source.addEventListener("busy", handleBusy);
  for (const [kind, handle] of Object.entries({ beat() {}, parts: receiveFragments, lines: appendLogLines, over: () => location.reload() })) {
    source.addEventListener(kind, (event) => {
      lastEventAt = new Date();
      showStatus("", "Live");
      schedule(handleDisconnect, SILENCE_TIMEOUT_SECONDS);
      handle(JSON.parse(event.data));
    });
  }
  schedule(handleDisconnect, SILENCE_TIMEOUT_SECONDS);
}

function handleDisconnect() {
  source.close();
  showStatus("away", "Disconnected", `The controller has not responded since ${formatTime(lastEventAt)}, so this page may be out of date. Clusters keep running without the controller.`);
  schedule(connect, 1 + Math.random());
}

function handleBusy() {
  source.close();
  showStatus("away", "Not live", "Too many dashboard pages are open, so this page may be out of date. Close other pages, or reload this page.");
  schedule(connect, BUSY_RETRY_SECONDS * (1 + Math.random()));
}

// Browsers allow six connections per host, so a hidden page releases its connection.
function connectIfVisible() {
  source?.close();
  clearTimeout(timer);
  showStatus("rests", document.hidden ? "Paused" : "Connecting");
  if (!document.hidden) connect();
}

function schedule(next, seconds) {
  clearTimeout(timer);
  timer = setTimeout(next, seconds * 1000);
}

function showStatus(state, label, warning = "") {
  if (byId("link").textContent === label) return; // A screen reader would announce the status again.
  Object.assign(byId("link"), { className: `link ${state}`, textContent: label });
  Object.assign(byId("stale"), { hidden: !warning, textContent: warning });
}

function receiveFragments(update) {
  version = update.version ?? version;
  const template = document.createElement("template");
  template.innerHTML = policy?.createHTML(update.html) ?? update.html;
  localizeTimes(template.content);
  for (const fragment of template.content.children) {
    pending.delete(fragment.id); // Keep the fragments in arrival order.
    pending.set(fragment.id, fragment);
  }
  applyFragments();
}

// Defers an update while the user has selected text in the element or has scrolled down the event list.
function applyFragments() {
  if (!pending.size) return;
  const selection = getSelection();
  for (const [id, fragment] of pending) {
    const old = byId(id);
    const read = old && "heldWhileRead" in old.dataset && scrollY > 0;
    const selected = old && selection.type === "Range" && old.contains(selection.anchorNode) && !old.closest(".map");
    old?.classList.toggle("held", Boolean(read || selected));
    if (read || selected) continue;
    pending.delete(id);
    if (old) replace(old, fragment);
  }
  document.dispatchEvent(new Event("changed"));
}

function replace(old, fragment) {
  const listFocusable = (element) => [element, ...element.querySelectorAll(FOCUSABLE)];
  const focused = old.contains(document.activeElement) && document.activeElement;
  const place = focused && listFocusable(old).indexOf(focused);
  const { scrollLeft, scrollTop } = old.querySelector(".scroll") ?? {};
  old.replaceWith(fragment);
  if (scrollLeft || scrollTop) fragment.querySelector(".scroll")?.scrollTo(scrollLeft, scrollTop);
  if (!focused) return;
  const stops = listFocusable(fragment);
  (stops.find((stop) => focused.href && stop.href === focused.href) ?? stops[place])?.focus({ preventScroll: true });
}

function appendLogLines({ node, lines, ending }) {
  const log = byId("log");
  const follows = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
  for (const [textContent, className] of [...lines.map((line) => [line, ""]), ...(ending ? [[ending, "failure"]] : [])]) {
    log.appendChild(Object.assign(document.createElement("p"), { textContent, className })).dataset.node = node;
  }
  for (let over = log.childElementCount - MAX_LOG_LINES; over > 0; over--) log.firstElementChild.remove();
  document.dispatchEvent(new Event("changed"));
  if (follows) log.scrollTop = log.scrollHeight;
}

const HOUR = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const [today, otherDay] = [HOUR, { ...HOUR, day: "numeric", month: "short", year: "numeric" }].map((form) => new Intl.DateTimeFormat([], form));
const formatTime = (at) => (at.toDateString() === new Date().toDateString() ? today : otherDay).format(at);

function localizeTimes(root) {
  for (const time of root.querySelectorAll("time")) Object.assign(time, { title: time.dateTime, textContent: formatTime(new Date(time.dateTime)) });
}

if (version) {
  localizeTimes(document);
  setInterval(localizeTimes, 600_000, document); // After midnight, the times of the previous day need a date.
  connectIfVisible();
  document.addEventListener("visibilitychange", connectIfVisible);
  for (const kind of ["scroll", "selectionchange"]) document.addEventListener(kind, applyFragments);
}
