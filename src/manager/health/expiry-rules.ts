// The rule for the certificates that only a person can renew: those of users, and stored CAs.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { latestUsersOf, lifetimeMsOf, renewalCommand } from '#model/cluster/user.ts'
import type { Expiry } from '#model/diagnosis/observations.ts'
import type { Finding } from '#model/diagnosis/report.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'

/** How long before an expiry a person is told of it. */
export const expiryWarnMs: number = 30 * 86_400_000

/** Lists the expiry of each user. A certificate that was renewed does not count. */
export const userExpiriesOf = (catalog: CatalogReader): Expiry[] =>
  latestUsersOf(catalog).map((user) => ({
    key: `user/${user.Name}`,
    subject: user.Name,
    what: `the certificate of user ${user.Name}`,
    notAfterMs: Date.parse(user.ExpiresAt),
    lifetimeMs: lifetimeMsOf(user),
    remedy: `renew it with \`${renewalCommand(user)}\`, and give that folder to the user; or run \`meshctl user rm ${user.Name}\``,
  }))

/** A shorter notice may pass unseen during a holiday. The edge's own certificates get the same. */
const minWarnMs = 14 * 86_400_000

/** Reports an expiry that is near as a warning, and one that has passed as an error. */
export function checkExpiry(expiry: Expiry, nowMs: number): Finding[] {
  const { what, notAfterMs, lifetimeMs = Infinity, remedy } = expiry
  const warnMs = Math.min(expiryWarnMs, Math.max(minWarnMs, lifetimeMs / 3))
  if (notAfterMs - nowMs >= warnMs) return []
  const { Severity, text } = describeExpiry(notAfterMs, nowMs)
  return [{ Severity, Nodes: [], Problem: `${what} ${text}`, Remedy: remedy }]
}

/** `text` completes a sentence about a certificate. */
export function describeExpiry(
  notAfterMs: number,
  nowMs: number,
): Pick<Finding, 'Severity'> & { readonly text: string } {
  const time = formatRfc3339(notAfterMs).replace(/\.\d+/, '')
  return nowMs >= notAfterMs
    ? { Severity: 'error', text: `expired at ${time}` }
    : { Severity: 'warning', text: `expires at ${time}` }
}
