// Refreshes a live page. It changes only the parts that differ, so focus, selection and typed text stay.
// Every page works without this script.
"use strict";

const PAUSE_MS = 2000;
const ANSWER_MAX_MS = 30000;
const main = document.getElementById("main");
const pause = document.getElementById("pause");
const lost = document.getElementById("lost");
let paused = false;

function isSelected(node) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.getRangeAt(0).intersectsNode(node);
}

function isInUse(node) {
  return node.contains(document.activeElement) || isSelected(node);
}

// Makes `old` equal to `fresh`. With `force`, it also replaces what the user has focused or selected.
function patch(old, fresh, force) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data && (force || !isSelected(old))) old.data = fresh.data;
    return;
  }
  if (old.isEqualNode(fresh) || old.matches("input, select, textarea")) return;
  // The user decides which details are open.
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === old.getAttribute(name)) continue;
    if (value === null) old.removeAttribute(name);
    else old.setAttribute(name, value);
  }
  patchChildren(old, fresh, force);
}

function patchChildren(old, fresh, force) {
  const stays = (node) => !force && isInUse(node);
  const wanted = new Set([...fresh.children].map((child) => child.id));
  const byId = new Map();
  for (const child of [...old.children].filter((child) => child.id)) {
    if (wanted.has(child.id) || stays(child)) byId.set(child.id, child);
    else child.remove();
  }
  let at = old.firstChild;
  for (const next of [...fresh.childNodes]) {
    const known = next.id ? byId.get(next.id) : at && !at.id ? at : null;
    if (known?.nodeName !== next.nodeName) {
      old.insertBefore(next, at);
      continue;
    }
    // An element loses the focus when it moves, so the others move around it.
    while (at !== known && isInUse(known)) {
      const passed = at;
      at = at.nextSibling;
      old.append(passed);
    }
    if (at !== known) old.insertBefore(known, at);
    patch(known, next, force);
    at = known.nextSibling;
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    if (!stays(gone)) gone.remove();
  }
}

async function refresh() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(ANSWER_MAX_MS) });
  // The session has ended, and the answer is the page for logging in.
  if (response.redirected) return location.reload();
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const fresh = page.getElementById("main");
  if (!fresh) throw new Error("the answer is no page of the console");
  if (paused) return;
  document.title = page.title;
  patch(main, fresh, !response.ok);
}

async function follow() {
  pause.hidden = !main.hasAttribute("data-live");
  while (!pause.hidden) {
    await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    if (paused || document.hidden) continue;
    lost.hidden = await refresh().then(() => true, () => false);
    pause.hidden = !main.hasAttribute("data-live");
  }
}

pause.addEventListener("click", () => {
  paused = !paused;
  pause.textContent = paused ? "Paused: resume updates" : "Pause updates";
  pause.classList.toggle("primary", paused);
});
follow();
