/**
 * Keeps a shared link's URL fragment during the login. It uses a cookie, because the login may happen in another tab
 * and on another port.
 */

const COOKIE = "stead-ui-link=";
const MAX_AGE_SECONDS = 600;

export function saveLink(): void {
  if (!location.hash.startsWith("#/")) return;
  document.cookie = `${COOKIE}${location.hash.replaceAll(";", "%3B")}; Max-Age=${MAX_AGE_SECONDS}; SameSite=Lax`;
}

/** Returns the saved fragment and deletes it. */
export function takeSavedLink(): string | undefined {
  const saved = document.cookie.split("; ").find((cookie) => cookie.startsWith(`${COOKIE}#/`));
  document.cookie = `${COOKIE}; Max-Age=0; SameSite=Lax`;
  return saved?.slice(COOKIE.length);
}
