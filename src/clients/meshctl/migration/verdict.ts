// Compares what a site answered before and after a switch. It is pure.
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import type { Site } from './sites.ts'

/**
 * `unknown`: the answers say nothing about the switch, for example because the site never worked.
 * `opened`: the site refused, and admits now. `appeared`: the site was down, and answers now.
 */
export type SiteVerdict = 'ok' | 'unknown' | 'lost' | 'opened' | 'appeared' | 'certificate'

/** What an answer means for an anonymous client. */
type SiteOutcome =
  | 'down'
  | 'throttled'
  | 'admitted'
  | 'client-error'
  | 'redirect'
  | (typeof refusals)[number]

/**
 * The refusals, in the order in which a request meets them. A later refusal in the place of an
 * earlier refusal means that the request has passed a guard.
 */
const refusals = [
  'needs-certificate',
  'to-https',
  'forbidden',
  'to-other-host',
  'unauthorized',
  'to-login',
] as const

const outcomesByStatus: Readonly<Record<number, SiteOutcome>> = {
  401: 'unauthorized',
  403: 'forbidden',
  407: 'unauthorized',
  429: 'throttled',
}
const loginPath = /log[-_]?[io]n|sign[-_]?in|auth|sso|saml|oidc/i

/** Whether an answer shows how a site treats clients. A refusal does. */
export const isConclusive = (site: Site, answer: SiteAnswer): boolean =>
  !['down', 'throttled'].includes(outcomeOf(site, answer))

/** Whether an answer may be the way in which a route for certain addresses refuses other clients. */
const isExclusion = ({ selectsClients }: Site, { kind }: SiteAnswer): boolean =>
  selectsClients === true && (kind === 'closed' || kind === 'no-route')

/** Whether an answer shows that a site does not work. */
export const isOutage = (site: Site, answer: SiteAnswer): boolean =>
  answer.kind !== 'unasked' && outcomeOf(site, answer) === 'down' && !isExclusion(site, answer)

/** Whether a verdict fails a move. */
export const isHarmful = (verdict: SiteVerdict): boolean =>
  verdict !== 'ok' && verdict !== 'unknown'

/** Judges a switch by two answers of a site. */
export function verdictOf(site: Site, before: SiteAnswer, after: SiteAnswer): SiteVerdict {
  const was = outcomeOf(site, before)
  const is = outcomeOf(site, after)
  if (before.kind === 'unasked' || after.kind === 'unasked') return 'unknown'
  if (was === 'throttled' || is === 'throttled') return 'unknown'
  if (isExclusion(site, before) && is !== 'down' && is !== 'forbidden') return 'opened'
  if (is === 'down') return was === 'down' ? 'unknown' : 'lost'
  // The operator has published this port, although the engine may have failed to forward it.
  if (site.kind === 'tcp' && before.kind === 'failed') return 'ok'
  // A login counts as an answer, because it may be the application's own login.
  if (was === 'down') return depthOf(is) > depthOf('forbidden') ? 'appeared' : 'ok'

  if (depthOf(is) > depthOf(was)) return 'opened'
  if (depthOf(is) < depthOf(was)) return 'lost'
  // A page that now redirects leads to an installer or into a loop.
  if (is !== was && is !== 'admitted' && was !== 'client-error') return 'lost'
  return before.hasValidCertificate && after.hasValidCertificate === false ? 'certificate' : 'ok'
}

/** Returns how many kinds of refusal a request has passed. */
function depthOf(outcome: SiteOutcome): number {
  const index = refusals.findIndex((refusal) => refusal === outcome)
  return index === -1 ? refusals.length : index
}

function outcomeOf(site: Site, answer: SiteAnswer): SiteOutcome {
  if (answer.kind === 'open') return 'admitted'
  if (answer.kind === 'needs-certificate') return answer.kind
  if (answer.kind !== 'response' || answer.status >= 500) return 'down'
  if (answer.status >= 400) return outcomesByStatus[answer.status] ?? 'client-error'
  if (answer.status < 300 || !('path' in site)) return 'admitted'

  const target = URL.parse(answer.location ?? '', `${site.kind}://${site.host}${site.path}`)
  if (target === null) return 'redirect'
  if (target.hostname !== site.host) return 'to-other-host'
  if (target.pathname !== site.path) {
    return loginPath.test(target.pathname) ? 'to-login' : 'redirect'
  }
  return target.protocol === 'https:' ? 'to-https' : 'redirect'
}

const answerTexts = {
  'no-route': '404 (no route)',
  open: 'open',
  unasked: 'out of reach',
  closed: 'closes at once',
  'needs-certificate': 'needs a client certificate',
}
const failureTexts: Readonly<Record<string, string>> = {
  ETIMEDOUT: 'timed out',
  ECONNREFUSED: 'connection refused',
  ECONNRESET: 'connection reset',
  EHOSTUNREACH: 'no route to host',
}
const maxLocationLength = 48

/** Describes an answer in a few words. It omits a redirect's query, which may hold a token. */
export function describeAnswer(answer: SiteAnswer): string {
  if (answer.kind === 'failed') return failureTexts[answer.code] ?? answer.code
  const certificate = answer.hasValidCertificate === false ? ', untrusted' : ''
  if (answer.kind !== 'response') return answerTexts[answer.kind] + certificate

  const target = answer.location?.replace(/[?#;].*/, '').slice(0, maxLocationLength)
  return `${answer.status}${target ? ` to ${target}` : ''}${certificate}`
}
