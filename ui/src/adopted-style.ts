/**
 * Replaces `<style>` in xterm.js, which writes its colour and size rules into such elements. The
 * Content-Security-Policy blocks inline styles but allows constructed stylesheets, which cannot be injected through
 * markup.
 */
export class AdoptedStyle extends HTMLElement {
  private readonly rules = new CSSStyleSheet();

  static define(): void {
    if (customElements.get(NAME) === undefined) customElements.define(NAME, AdoptedStyle);
  }

  override get textContent(): string {
    return "";
  }

  override set textContent(text: string) {
    this.rules.replaceSync(text);
  }

  connectedCallback(): void {
    document.adoptedStyleSheets = [...document.adoptedStyleSheets, this.rules];
  }

  disconnectedCallback(): void {
    document.adoptedStyleSheets = document.adoptedStyleSheets.filter((sheet) => sheet !== this.rules);
  }
}

/** The element name that `build.mjs` substitutes for `style` in xterm.js. */
const NAME = "adopted-style";
