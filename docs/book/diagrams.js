// Draws the diagrams in the colours of the book's theme. The script that comes with mdbook-mermaid
// 0.17 fails on the theme menu of mdBook 0.5.
{
  const { mermaid } = /** @type {any} */ (window);
  const page = document.documentElement;
  const isDark = () => page.matches(".ayu, .coal, .navy");
  const wasDark = isDark();
  mermaid.initialize({ startOnLoad: true, theme: wasDark ? "dark" : "neutral" });

  // Mermaid replaces the text of a diagram, so other colours need a new load of the page.
  const reload = () => isDark() !== wasDark && location.reload();
  if (document.querySelector(".mermaid")) {
    new MutationObserver(reload).observe(page, { attributeFilter: ["class"] });
  }
}
