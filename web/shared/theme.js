// Sets the colours that the reader chose before anything is drawn.
// This is a classic script in the page's head: a module would come too late and flash.

(() => {
  const themes = ["dark", "light"];
  let chosen = null;
  try {
    chosen = localStorage.getItem("bellwether.theme");
  } catch {
    // Some browsers forbid storage; then the choice lasts as long as the page.
  }
  if (themes.includes(chosen)) document.documentElement.dataset.theme = chosen;

  addEventListener("DOMContentLoaded", () => {
    document.getElementById("theme").addEventListener("click", () => {
      const prefersDark = matchMedia("(prefers-color-scheme: dark)").matches;
      const now = document.documentElement.dataset.theme ?? (prefersDark ? "dark" : "light");
      const next = now === "dark" ? "light" : "dark";
      document.documentElement.dataset.theme = next;
      try {
        localStorage.setItem("bellwether.theme", next);
      } catch {
        // The page shows the choice although the browser forbids storage.
      }
    });
  });
})();
