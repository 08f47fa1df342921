
// Refreshes the page, except while it is hidden or the user has selected text in it.
const lost = document.getElementById("lost");
async function update() {
  if (document.hidden || !getSelection().isCollapsed) return;
  try {
    const answer = await fetch("/", { signal: AbortSignal.timeout(5000) });
    if (!answer.ok) throw new Error(answer.status);
    // The page has its style already, and the security policy forbids the style of a parsed document.
    const text = (await answer.text()).replace(/<style[^]*?<\/style>/, "");
    const page = new DOMParser().parseFromString(text, "text/html");
    const scrolled = document.querySelector("ol")?.scrollTop;
    document.querySelector("main").replaceWith(page.querySelector("main"));
    if (scrolled) document.querySelector("ol").scrollTop = scrolled;
    document.title = page.title;
    lost.hidden = true;
  } catch {
    lost.hidden = false;
  }
}
(async () => {
  for (;;) {
    await new Promise((done) => setTimeout(done, 2000));
    await update();
  }
})();
