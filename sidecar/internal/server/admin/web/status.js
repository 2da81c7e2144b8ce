// Refreshes the status page periodically. The page also works without JavaScript.
'use strict';

const pause = document.getElementById('pause');
let paused = false;
let updatedAt = new Date();

// Replaces the headline with the reason why the data is old. Without one, restores it.
function explainStaleness(style, reason) {
  const stale = document.getElementById('stale');
  const text = reason ? `${reason} The data is from ${updatedAt.toLocaleTimeString()}.` : '';
  if (stale.textContent !== text) {
    stale.className = style;
    stale.textContent = text;
  }
}

const keyOf = (node) => `${node.nodeName} ${node.id} ${node.dataset?.key}`;

// Makes a node equal to a fresh one by changing only what differs, which preserves the focus, the
// selection and scroll positions.
function patch(node, fresh) {
  if (node.isEqualNode(fresh)) return;
  if (node.nodeType !== Node.ELEMENT_NODE) {
    node.data = fresh.data;
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) node.setAttribute(name, value);
  const unused = [...node.childNodes];
  const children = [...fresh.childNodes].map((freshChild) => {
    const index = unused.findIndex((child) => keyOf(child) === keyOf(freshChild));
    if (index < 0) return freshChild;
    const [child] = unused.splice(index, 1);
    patch(child, freshChild);
    return child;
  });
  for (const child of unused) child.remove();
  children.forEach((child, i) => {
    if (node.childNodes[i] !== child) node.insertBefore(child, node.childNodes[i] ?? null);
  });
}

// Returns the page, or the reason why there is none.
async function fetchPage() {
  try {
    const response = await fetch('/?refresh', { signal: AbortSignal.timeout(10000) });
    if (response.status === 401) return 'The daemon now requires a token, or another one. Reload this page to enter it.';
    if (!response.ok) throw new Error(`status ${response.status}`); // from a proxy
    return new DOMParser().parseFromString(await response.text(), 'text/html');
  } catch {
    return 'The daemon is not responding. Run "systemctl status coatcheck" on its host.';
  }
}

async function update() {
  const page = await fetchPage();
  if (paused) return;
  if (typeof page === 'string') {
    explainStaleness('problems', page);
    return;
  }
  for (const part of document.querySelectorAll('[data-live]')) {
    const fresh = page.getElementById(part.id);
    if (fresh === null) { // another release has another layout
      location.reload();
      return;
    }
    patch(part, fresh);
  }
  updatedAt = new Date();
  explainStaleness('', '');
}

async function poll() {
  if (!paused && !document.hidden) await update();
  setTimeout(poll, 2000);
}

pause.addEventListener('click', () => {
  paused = !paused;
  pause.textContent = paused ? 'Resume updates' : 'Pause updates';
  explainStaleness('notice', paused ? 'Updates are paused.' : 'Updating…');
});
document.getElementById('updates').hidden = false;
setTimeout(poll, 2000);
