/** The script of the pages that are served without a session. */

import { saveLink } from "./saved-link.ts";

saveLink();
