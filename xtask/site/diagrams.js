// Draws the `mermaid` code blocks of a page, as GitHub does. The library is large, so only such pages load it.
(() => {
  const blocks = [...document.querySelectorAll('code.language-mermaid')];
  if (blocks.length === 0) return;

  const diagrams = blocks.map((block) => ({ source: block.textContent, node: document.createElement('div') }));
  const isDark = () => getComputedStyle(document.documentElement).colorScheme === 'dark';
  let drawnDark;

  async function draw() {
    if (drawnDark === isDark()) return;
    drawnDark = isDark();
    mermaid.initialize({ startOnLoad: false, theme: drawnDark ? 'dark' : 'default' });
    for (const [index, { source, node }] of diagrams.entries()) {
      node.className = 'mermaid';
      node.innerHTML = (await mermaid.render(`diagram-${index}-${drawnDark}`, source)).svg;
      blocks[index].parentElement.replaceWith(node);
    }
  }

  const library = document.createElement('script');
  library.src = `${path_to_root}mermaid.js`;
  library.onload = async () => {
    await draw();
    // mdBook selects its theme with a class.
    new MutationObserver(draw).observe(document.documentElement, { attributeFilter: ['class'] });
  };
  document.head.append(library);
})();
