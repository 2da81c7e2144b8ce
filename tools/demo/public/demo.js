// Progressive enhancement: submits the form in the background and updates the results in place.
'use strict';

document.addEventListener('submit', async (event) => {
  const form = event.target;
  event.preventDefault();
  const locking = form.elements.locking.value;
  const button = form.querySelector('button');
  const label = button.textContent;
  button.textContent = 'Sending 20 requests…';
  button.disabled = true;

  try {
    const response = await fetch(form.action, { method: 'POST', body: new URLSearchParams(new FormData(form)) });
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    const page = new DOMParser().parseFromString(await response.text(), 'text/html');
    for (const selector of ['.stats', `#${locking}`]) {
      document.querySelector(selector).replaceWith(document.adoptNode(page.querySelector(selector)));
    }
    document.querySelector(`#${locking} button`).focus();
  } catch (error) {
    button.textContent = `${label} again (${error.message})`;
    button.disabled = false;
  }
});
