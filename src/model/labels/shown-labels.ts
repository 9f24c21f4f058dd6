// What readers and the dashboard get of labels. Labels are on an allow-list, so that an unknown option, such
// as a plugin's key or a misspelt `users`, stays hidden.
import { hideRuleValues } from '../edge/rule-values.ts'
import { labelRowOf } from './mesh-labels.ts'

/** Stands for a value that may hold a password. */
export const hiddenValue = '[hidden]'

const anyOf = (words: string): string =>
  `(?:${words.trim().split(/\s+/).join('|').replaceAll('.', '\\.')})`

const routerOptions = anyOf(
  'rule rulesyntax entrypoints middlewares service priority tls observability',
)
const backendOptions = anyOf(`
  server passhostheader sticky serverstransport strategy proxyprotocol responseforwarding terminationdelay
  healthcheck.(?:path|port|scheme|method|status|interval|timeout)
`)
const middlewareOptions = anyOf(`
  addprefix buffering chain circuitbreaker compress contenttype encodedcharacters errors inflightconn inflightreq
  ipallowlist ipwhitelist passtlsclientcert ratelimit.(?:average|burst|period|sourcecriterion) redirectregex
  redirectscheme replacepath replacepathregex retry stripprefix stripprefixregex
  (?:basic|digest)auth.(?:realm|removeheader|headerfield|usersfile)
  forwardauth.(?:address|trustforwardheader|authrequestheaders|authresponseheaders|authresponseheadersregex)
  headers.(?:stsseconds|stspreload|stsincludesubdomains|forcestsheader|sslredirect|allowedhosts)
  headers.(?:framedeny|contenttypenosniff|browserxssfilter|addvaryheader)
`)

/** The labels that Docker, image builders and meshd write themselves, and the cluster's settings. */
const systemLabels = anyOf(`
  com.docker org.opencontainers.image meshd.stack mesh.(?:cluster|node|task|service|slot|network|swarm-id)
  mesh.allow-privileged mesh.volume.(?:placement|move-limit)
`)

/** Matches the labels whose values are shown, besides meshd's settings. An option includes the options below it. */
const shownLabel = new RegExp(
  `^(?:${[
    systemLabels,
    // A monitor finds its targets by these.
    String.raw`prometheus[\w-]*`,
    anyOf('traefik.(?:enable|docker|swarm|tags|constraint-label)'),
    String.raw`traefik\.\w+\.routers\.[^.]+\.${routerOptions}`,
    String.raw`traefik\.\w+\.services\.[^.]+\.loadbalancer\.${backendOptions}`,
    String.raw`traefik\.\w+\.middlewares\.[^.]+\.${middlewareOptions}`,
  ].join('|')})(?:$|[.[])`,
  'i',
)

/** Matches meshd's labels that are shell commands. */
const commandLabel = /^mesh\.backup\.(?:dump|verify)$/

/** Returns a label's value without its credentials, or null if any part of it may be one. */
export function shownLabelValue(label: string, value: string): string | null {
  const row = labelRowOf(label)
  if (row !== undefined) return row.isSecret || commandLabel.test(label) ? null : value
  return shownLabel.test(label) ? hideUrlCredentials(hideRuleValues(value), label) : null
}

/** Hides the user, the password and the query of a URL. In a pattern, `?` starts no query. */
function hideUrlCredentials(value: string, label: string): string {
  if (/(?:regex|rule)$/i.test(label)) return value
  return value.replace(/:\/\/.*@/s, `://${hiddenValue}@`).replace(/\?\S+/g, `?${hiddenValue}`)
}
