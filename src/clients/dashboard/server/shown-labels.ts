// What the browser gets of labels and rules. Labels are on an allow-list, so that an unknown option, such
// as a plugin's key or a misspelt `users`, stays hidden.
import type { ServiceSpec } from '#model/docker.ts'
import { hideRuleValues } from '#model/edge/rule-values.ts'
import { listSpecFields, type SpecField } from '#model/spec-changes.ts'

const hidden = '[hidden]'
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

/** Matches the labels whose values are shown. An option includes the options below it. */
const shownLabel = new RegExp(
  `^(?:${[
    anyOf('com.docker.compose traefik.(?:enable|docker|swarm|tags|constraint-label)'),
    String.raw`traefik\.\w+\.routers\.[^.]+\.${routerOptions}`,
    String.raw`traefik\.\w+\.services\.[^.]+\.loadbalancer\.${backendOptions}`,
    String.raw`traefik\.\w+\.middlewares\.[^.]+\.${middlewareOptions}`,
  ].join('|')})(?:$|[.[])`,
  'i',
)

/** Lists the fields of a spec, with the values of routing labels and of Compose's own labels. */
export function listShownFields(spec: ServiceSpec): SpecField[] {
  return listSpecFields(spec).map(({ field, value }) => {
    const [, group, label = ''] = /^(Labels|ContainerLabels)\.(.*)/s.exec(field) ?? []
    if (group === undefined || (value === null && !shownLabel.test(label))) return { field, value }
    const { Labels = {} } = group === 'Labels' ? spec : spec.TaskTemplate.ContainerSpec
    return { field, value: hideUrlCredentials(hideRuleValues(Labels[label] ?? ''), label) }
  })
}

/** Hides the user, the password and the query of a URL. In a pattern, `?` starts no query. */
function hideUrlCredentials(value: string, label: string): string {
  if (/(?:regex|rule)$/i.test(label)) return value
  return value.replace(/:\/\/.*@/s, `://${hidden}@`).replace(/\?\S+/g, `?${hidden}`)
}
