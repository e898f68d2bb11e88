/** Starts Swagger UI in the browser, on the page that the gateway serves at `/docs`. */
const base = new URL('.', location.href);
// Follow the theme of the console.
let theme = matchMedia('(prefers-color-scheme: dark)').matches && 'dark';
try {
  theme = localStorage.getItem('zkraft.theme') ?? theme;
} catch {
  // The browser blocks storage.
}
document.documentElement.classList.toggle('dark-mode', theme === 'dark');
const description = await (await fetch(new URL('openapi.json', base))).json();
SwaggerUIBundle({
  // Send requests to the gateway that served this page, even if a proxy serves it under a path prefix.
  spec: { ...description, servers: [{ url: base.href.replace(/\/$/, '') }] },
  dom_id: '#root',
  deepLinking: true,
  tryItOutEnabled: true,
  validatorUrl: null,
});
