// Refreshes the status page periodically. The page also works without JavaScript.
'use strict';

const pause = document.getElementById('pause');
const stale = document.getElementById('stale');
let paused = false;
document.getElementById('updates').hidden = false;
pause.addEventListener('click', () => {
  paused = !paused;
  pause.textContent = paused ? 'Resume updates' : 'Pause updates';
});

// Replaces a section's content while preserving keyboard focus.
function replaceSection(section, fresh) {
  const focused = section.contains(document.activeElement) ? document.activeElement : null;
  section.innerHTML = fresh.innerHTML;
  if (focused) {
    (document.getElementById(focused.id) || section).focus({ preventScroll: true });
  }
}

async function update() {
  const response = await fetch('/', { signal: AbortSignal.timeout(10000) });
  if (!response.ok) {
    throw new Error(`status ${response.status}`);
  }
  const page = new DOMParser().parseFromString(await response.text(), 'text/html');
  for (const section of document.querySelectorAll('[data-live]')) {
    const fresh = page.getElementById(section.id);
    if (fresh && fresh.innerHTML !== section.innerHTML) {
      replaceSection(section, fresh);
    }
  }
}

async function poll() {
  const skipUpdate = document.hidden || !getSelection().isCollapsed;
  if (!skipUpdate && !paused) {
    try {
      await update();
      stale.textContent = '';
    } catch {
      stale.textContent = 'The daemon is not responding. This data is stale.';
    }
  }
  setTimeout(poll, 2000);
}
setTimeout(poll, 2000);
