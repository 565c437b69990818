/** The entry point of the web UI. */

import { render } from "preact";

import { messageOf, requestJson, type Session } from "./data/server.ts";
import { formatRoute } from "./route.ts";
import { takeSavedLink } from "./saved-link.ts";
import "./style/index.css";
import { App } from "./view/app.tsx";

const root = document.getElementById("page");

async function start(): Promise<void> {
  if (root === null) return;
  try {
    const session = await requestJson<Session>("/stead/session");
    const landing = takeSavedLink() ?? formatRoute(session.isNamespaceExplicit ? { namespace: session.namespace } : {});
    if (location.hash === "") history.replaceState(null, "", landing);
    root.replaceChildren();
    render(<App session={session} />, root);
  } catch (error) {
    render(<p class="error-banner" role="alert">{messageOf(error)}</p>, root);
  }
}

void start();
