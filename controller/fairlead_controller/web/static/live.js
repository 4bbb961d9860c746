// Keeps the page true: the controller sends elements, and each takes the place of the one that has its id.

const SILENT_SECONDS = 15; // three beats
const KEPT_LINES = 10000;
const STOPS = "a, button, [tabindex]";

const policy = window.trustedTypes?.createPolicy("fairlead", { createHTML: (html) => html });
const byId = (id) => document.getElementById(id);
const held = new Map();
let { version } = document.body.dataset;
let heard = new Date();
let source, timer;

function connect() {
  source = new EventSource(`/live/${version}${location.pathname}${location.search}`);
  source.onopen = () => byId("log")?.replaceChildren(); // its last lines come again
  source.onerror = lose;
  for (const [kind, take] of Object.entries({ beat() {}, parts: takeParts, lines: takeLines, over: () => location.reload() })) {
    source.addEventListener(kind, (event) => {
      heard = new Date();
      tell("", "Live");
      schedule(lose, SILENT_SECONDS);
      take(JSON.parse(event.data));
    });
  }
  schedule(lose, SILENT_SECONDS);
}

function lose() {
  source.close();
  tell("away", "No answer", `The controller has not answered since ${word(heard)}: what you see is from then. Nodes need no controller to run on.`);
  schedule(connect, 1 + Math.random());
}

// A browser has six connections for a host: a page that nobody sees gives its one back.
function connectIfSeen() {
  source?.close();
  clearTimeout(timer);
  tell("rests", document.hidden ? "Rests" : "Connecting");
  if (!document.hidden) connect();
}

function schedule(next, seconds) {
  clearTimeout(timer);
  timer = setTimeout(next, seconds * 1000);
}

function tell(state, words, trouble = "") {
  if (byId("link").textContent === words) return; // a screen reader would say it again
  Object.assign(byId("link"), { className: `link ${state}`, textContent: words });
  Object.assign(byId("stale"), { hidden: !trouble, textContent: trouble });
}

function takeParts(news) {
  version = news.version ?? version;
  const made = document.createElement("template");
  made.innerHTML = policy?.createHTML(news.html) ?? news.html;
  wordTimes(made.content);
  for (const part of made.content.children) {
    held.delete(part.id); // so that they stay in the order of their coming
    held.set(part.id, part);
  }
  placeParts();
}

// Nothing moves under who selects text, or reads further down in the events.
function placeParts() {
  if (!held.size) return;
  const selection = getSelection();
  for (const [id, part] of held) {
    const old = byId(id);
    const read = old && "heldWhileRead" in old.dataset && scrollY > 0;
    const selected = old && selection.type === "Range" && old.contains(selection.anchorNode) && !old.closest(".map");
    old?.classList.toggle("held", Boolean(read || selected));
    if (read || selected) continue;
    held.delete(id);
    if (old) replace(old, part);
  }
  document.dispatchEvent(new Event("changed"));
}

function replace(old, part) {
  const listStops = (element) => [element, ...element.querySelectorAll(STOPS)];
  const focused = old.contains(document.activeElement) && document.activeElement;
  const place = focused && listStops(old).indexOf(focused);
  const scrolled = old.querySelector(".scroll")?.scrollLeft;
  old.replaceWith(part);
  if (scrolled) part.querySelector(".scroll")?.scrollTo(scrolled, 0);
  if (!focused) return;
  const stops = listStops(part);
  (stops.find((stop) => focused.href && stop.href === focused.href) ?? stops[place])?.focus({ preventScroll: true });
}

function takeLines({ node, lines, ending }) {
  const log = byId("log");
  const follows = log.scrollHeight - log.scrollTop - log.clientHeight < 40;
  for (const [textContent, className] of [...lines.map((line) => [line, ""]), ...(ending ? [[ending, "failure"]] : [])]) {
    log.appendChild(Object.assign(document.createElement("p"), { textContent, className })).dataset.node = node;
  }
  for (let over = log.childElementCount - KEPT_LINES; over > 0; over--) log.firstElementChild.remove();
  document.dispatchEvent(new Event("changed"));
  if (follows) log.scrollTop = log.scrollHeight;
}

const HOUR = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const [today, otherDay] = [HOUR, { ...HOUR, day: "numeric", month: "short", year: "numeric" }].map((form) => new Intl.DateTimeFormat([], form));
const word = (at) => (at.toDateString() === new Date().toDateString() ? today : otherDay).format(at);

function wordTimes(root) {
  for (const time of root.querySelectorAll("time")) Object.assign(time, { title: time.dateTime, textContent: word(new Date(time.dateTime)) });
}

if (version) {
  wordTimes(document);
  setInterval(wordTimes, 600_000, document); // today becomes yesterday
  connectIfSeen();
  document.addEventListener("visibilitychange", connectIfSeen);
  for (const kind of ["scroll", "selectionchange"]) document.addEventListener(kind, placeParts);
}
