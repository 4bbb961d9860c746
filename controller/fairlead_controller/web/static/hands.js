// What people do on a page: keys, finding, copying, colours, and signing in.

const byId = (id) => document.getElementById(id);
const box = byId("find");
const peek = (words) => byId("peek") && byId("peek").textContent !== words && (byId("peek").textContent = words);

// Nodes that don't match fade, and nothing moves. States and labels count whole: "healthy" is not in "unhealthy".
function find() {
  const words = box.value.toLowerCase().split(/\s+/).filter(Boolean);
  for (const line of byId("log")?.children ?? []) {
    const text = `${line.dataset.node} ${line.textContent}`.toLowerCase();
    line.hidden = !line.className && !words.every((word) => text.includes(word));
  }
  let found = 0;
  for (const tile of document.querySelectorAll(".tiles a")) {
    const text = `${tile.id.slice(2)} ${tile.closest(".group").dataset.group}`;
    const whole = tile.dataset.words.toLowerCase().split(" ");
    found += !tile.classList.toggle("off", !words.every((word) => text.includes(word) || whole.includes(word)));
  }
  peek(words.length ? `${found.toLocaleString("en")} node${found === 1 ? "" : "s"} found` : "");
}

function stepInMap(event) {
  const group = event.target.closest(".dense .tiles");
  if (!group) return false;
  const columns = getComputedStyle(group).gridTemplateColumns.split(" ").length;
  const by = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
  const tiles = [...group.children];
  if (by) tiles[event.target === group ? 0 : tiles.indexOf(event.target) + by]?.focus();
  return Boolean(by);
}

const WHILE_FINDING = {
  Enter: () => document.querySelector(".tiles a:not(.off)")?.click(),
  Escape() {
    box.value = "";
    box.blur();
    find();
  },
};
const ELSEWHERE = {
  "/": () => document.querySelector("[type=search]")?.focus(),
  j: () => document.querySelector("a[rel=next]")?.click(),
  k: () => document.querySelector("a[rel=prev]")?.click(),
};

document.addEventListener("keydown", (event) => {
  if (event.metaKey || event.ctrlKey || event.altKey) return;
  const action = (event.target === box ? WHILE_FINDING : event.target.matches("input") ? {} : ELSEWHERE)[event.key];
  action?.();
  if (action || stepInMap(event)) event.preventDefault();
});

box?.addEventListener("input", find);
document.addEventListener("changed", () => box?.value && find());
for (const kind of ["pointerover", "focusin"]) document.addEventListener(kind, ({ target }) => target.matches("a.t") && peek(target.textContent));
for (const kind of ["pointerout", "focusout"]) document.addEventListener(kind, ({ target }) => target.matches("a.t") && (box.value ? find() : peek("")));

document.addEventListener("click", async ({ target }) => {
  if (!target.dataset.copy) return;
  await navigator.clipboard.writeText(target.dataset.copy);
  target.textContent = "Copied";
  setTimeout(() => (target.textContent = "Copy"), 2000);
});

// The other one; where that is the system's own, the page follows the system again.
byId("theme")?.addEventListener("click", () => {
  const { dataset } = document.documentElement;
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const other = (dataset.theme || system) === "dark" ? "light" : "dark";
  dataset.theme = other === system ? "" : other;
  document.cookie = `theme=${dataset.theme}; path=/; max-age=31536000; samesite=lax`;
});

// The code stands behind the #, which no server or proxy sees. A button sends it, so no link scanner uses it up.
function takeCode() {
  const code = byId("code");
  if (!code || !location.hash) return;
  code.value = location.hash.slice(1);
  history.replaceState(null, "", "/login");
  code.form.querySelector("button").focus();
}
takeCode();
addEventListener("hashchange", takeCode);
