// The keyboard's focus. A browser moves it to the top of the page when its element is removed, as a button is after its action.

// keepFocus moves the focus to the nearest ancestor that remains instead, so that Tab continues from there.
export function keepFocus() {
  let path = []; // the element that got the focus last, and its ancestors
  document.addEventListener("focusin", (event) => { path = event.composedPath(); });
  new MutationObserver((changes) => {
    const wasRemoved = changes.some((change) => [...change.removedNodes].some((node) => path.includes(node)));
    if (!wasRemoved || document.activeElement !== document.body) return;
    const nearest = path.find((element) => element.isConnected); // the element itself, if it has only moved
    if (nearest.tabIndex < 0) nearest.tabIndex = -1; // Without the attribute, it cannot take the focus.
    nearest.focus({ preventScroll: true });
  }).observe(document.body, { childList: true, subtree: true });
}
