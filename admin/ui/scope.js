// SPDX-License-Identifier: Apache-2.0
// What a link or an action applies to: a whole queue, or one of its tenants. A dialog's title and its request are made from the same Scope, so they cannot differ.
import { at } from "./api.js";
import { h, href } from "./dom.js";

/** @typedef {{path: string, tenant?: string}} Scope */
/** @typedef {{[name: string]: string | undefined}} Params */

/** Returns a query string without the parameters that are empty. @param {Params} params */
function search(params) {
  const query = new URLSearchParams(Object.entries(params).flatMap(([name, value]) => (value ? [[name, value]] : [])));
  return query.size ? `?${query}` : "";
}

/** Returns an API route, narrowed to the scope's tenant. @param {Scope} scope @param {string} what @param {Params} [params] */
export const routeOf = ({ path, tenant }, what, params) => at(path, what) + search({ ...params, tenant });

/** Returns the URL fragment of a queue's page, filtered by the scope's tenant. @param {Scope} scope @param {Params} [params] */
export const hrefOf = ({ path, tenant }, params) => href("queues", path) + search({ tenant, ...params });

/** Returns a tenant's name for display. A name that could be mistaken for another one, for example because it ends in a space, is quoted and escaped. @param {string} name */
export function nameOf(name) {
  const escaped = name.replace(/[\p{Cc}\p{Cf}]|[^\S ]| (?= )/gu, (c) => `\\u{${c.codePointAt(0)?.toString(16)}}`);
  return escaped !== name || /^[ "]| $/.test(name) ? `"${escaped}"` : name;
}

/** @param {Scope} scope */
export const describe = ({ path, tenant }) => (tenant ? `the tenant ${nameOf(tenant)} in ${path}` : path);

/** Returns a link that shows the queue's path. @param {Scope} scope @param {Params} [params] */
export const queueLink = (scope, params) => h("a", { class: "path", href: hrefOf(scope, params) }, scope.path);

/** Returns a link that shows the tenant's name. @param {string} path @param {string} tenant @param {Params} [params] */
export const tenantLink = (path, tenant, params) => h("a", { href: hrefOf({ path, tenant }, params) }, h("bdi", null, nameOf(tenant)));
