"use strict";(()=>{var t="stead-ui-link=";function e(){location.hash.startsWith("#/")&&(document.cookie=`${t}${location.hash.replaceAll(";","%3B")}; Max-Age=600; SameSite=Lax`)}e();})();
