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

// The total follows ticks that have not been sent. A key has two boxes if it was tried again.
addEventListener("change", (event) => {
  if (event.target.name === "left_out") {
    const ticks = [...document.querySelectorAll("[name=left_out]:checked")];
    const keys = new Set(ticks.map((tick) => tick.value.replace(/^\d+ /, "")));
    document.getElementById("left-out").value = keys.size.toLocaleString("en-US");
  }
});

// Back and Forward can show a page from the browser's memory, although the draft has changed since.
addEventListener("pageshow", (event) => {
  if (event.persisted && document.querySelector("[data-draft]")) {
    isLeavingOnPurpose = true;
    location.reload();
  }
});
