// Keeps a page up to date in place. A reload would take away the focus, the notices and the input.
/* global document, DOMParser, location */
const INTERVAL_MS = 3000;
const TIMEOUT_MS = 10000;

// Nodes that agree in this are the same thing, so no button ever turns into another.
function identity(node) {
  if (!node.getAttribute) return node.nodeName;
  const names = ["id", "href", "action", "name", "data-key"];
  if (node.type === "radio") names.push("value");
  return JSON.stringify([node.nodeName, node.classList[0], names.map((name) => node.getAttribute(name))]);
}

function updateAttributes(element, fresh) {
  for (const name of element.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) element.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (element.getAttribute(name) !== value) element.setAttribute(name, value);
  }
}

function updateChildren(parent, fresh) {
  const unused = new Map();
  for (const child of parent.childNodes) {
    const key = identity(child);
    if (!unused.has(key)) unused.set(key, []);
    unused.get(key).push(child);
  }
  const wanted = [...fresh.childNodes].map((child) => {
    const existing = unused.get(identity(child))?.shift();
    if (existing) update(existing, child);
    return existing ?? child;
  });
  for (const child of [...unused.values()].flat()) child.remove();

  // Moving an element would take its focus, so the others move around that one.
  let next = parent.firstChild;
  for (const child of wanted) {
    if (child === next || child.contains(document.activeElement)) next = child.nextSibling;
    else parent.insertBefore(child, next);
  }
}

function update(node, fresh) {
  if (node.getAttribute) {
    updateAttributes(node, fresh);
    updateChildren(node, fresh);
  } else if (node.data !== fresh.data) {
    node.data = fresh.data;
  }
}

// Returns null if the console or its database does not answer.
async function fetchPage() {
  try {
    const response = await fetch(location.href, {
      headers: { "Idem-Update": "yes" },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    if (!response.ok) return null;
    return new DOMParser().parseFromString(await response.text(), "text/html").getElementById("page");
  } catch {
    return null;
  }
}

const page = document.getElementById("page");

async function watch() {
  const fresh = await fetchPage();
  document.getElementById("stale").hidden = fresh !== null;
  if (fresh) update(page, fresh);
  if (page.hasAttribute("data-watching")) setTimeout(watch, INTERVAL_MS);
}

setTimeout(watch, INTERVAL_MS);
