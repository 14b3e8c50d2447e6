// Keeps what a page shows of the operator's choices from being lost or outdated without a word.
/* global addEventListener, document, location */
let isLeavingOnPurpose = false;

addEventListener("submit", (event) => {
  isLeavingOnPurpose = event.target.method === "post";
});

// The browser asks before it drops answers or ticks that have not been sent.
addEventListener("beforeunload", (event) => {
  const inputs = [...document.querySelectorAll("input")];
  if (!isLeavingOnPurpose && inputs.some((input) => input.checked !== input.defaultChecked)) {
    event.preventDefault();
  }
  isLeavingOnPurpose = false;
});

// Back and Forward can show a page from the browser's memory, although the draft has changed since.
addEventListener("pageshow", (event) => {
  if (event.persisted && document.querySelector("[data-draft]")) {
    isLeavingOnPurpose = true;
    location.reload();
  }
});
