// The rules for certificates: the CA, and the certificates of nodes, users, the edge and other CAs.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { reportCertificates } from '#model/certificates/certificate-report.ts'
import type { CertificateReport } from '#model/certificates/certificate-report.ts'
import { legoRemedies } from '#model/certificates/lego-problem.ts'
import { isLocalhostName } from '#model/certificates/localhost.ts'
import { demandOf } from '#model/certificates/order-plan.ts'
import { nodesWithKeyType, oldKeyType } from '#model/cluster/node-versions.ts'
import { latestUsersOf, lifetimeMsOf, renewalCommand } from '#model/cluster/user.ts'
import { countObserved } from '#model/diagnosis/observations.ts'
import type { Examination, Expiry, NodeObservation } from '#model/diagnosis/observations.ts'
import { healthOfFinding, type Finding } from '#model/diagnosis/report.ts'
import type { ApiHealth } from '#model/health.ts'
import { countOf, listOf, namesOf } from '#model/formats/words.ts'
import { formatRfc3339, parseRfc3339 } from '#model/formats/rfc3339.ts'
import type { NodeView } from '#model/node.ts'
import { checkEachNode, gapOf, mergeProblems, type DoctorCheck, type NodeProblem } from './check.ts'
import { defaultHoldMs, liveRecordOf, undecided } from './condition.ts'
import type { Condition, HealthFacts, Verdict } from './condition.ts'

const dayMs = 86_400_000
/** How long before an expiry a person is told of it. */
const expiryWarnMs = 30 * dayMs
/** Shortest notice of a certificate's expiry. A shorter notice may pass unseen during a holiday. */
const minWarnMs = 14 * dayMs
/**
 * Share of a node certificate's lifetime after which its renewal is overdue. A node renews its
 * certificate before 80 % of the lifetime have passed.
 */
const overdueShare = 0.85
/**
 * How long the order of a certificate must fail before an alert fires. It includes the first retry
 * of an order that the CA has rejected.
 */
const orderHoldMs = 3 * 60_000

/** Checks the expiry of the CA, and of the certificates of the nodes, the users and the edge, and of stored CAs. */
export const certificatesCheck: DoctorCheck = {
  name: 'certificates',
  needsNodes: true,
  findings: checkCertificates,
  notes: noteOldKeys,
  gaps({ hasQuorum, lego = [] }) {
    if (hasQuorum === null) return [{ what: 'users and the edge', why: 'needs a manager' }]
    const silent = lego.filter(({ problem }) => problem === 'unknown').map(({ node }) => node)
    return gapOf('lego on', silent, 'no answer')
  },
  summary(examination) {
    const edge = examination.edgeCertificates.filter(({ ID }) => ID !== '').length
    const users = latestUsersOf(examination.view.catalog).length
    const stored = Math.max(0, (examination.expiries?.length ?? 0) - users)
    return [
      `the CA, ${countObserved(examination)}`,
      ...(users > 0 ? [countOf(users, 'user')] : []),
      ...(edge > 0 ? [`${edge} of the edge`] : []),
      ...(stored > 0 ? [countOf(stored, 'other CA')] : []),
    ].join(', ')
  },
}

/**
 * Names the keys of the type that meshd no longer generates, and how to replace them. They still
 * work, so they are no finding. A worker's catalog lacks the types of other nodes' keys.
 */
function noteOldKeys(examination: Examination): string[] {
  const { view, hasQuorum, caKeyType, userCaKeyType, accountKeyType } = examination
  const nodes = hasQuorum === null ? [] : nodesWithKeyType(view.catalog, oldKeyType)
  const caNote = `the cluster's CA has a ${oldKeyType} key; unless it is your own or an external CA, \`meshctl swarm ca --rotate\` replaces it`
  const nodeNote = `the keys of ${listOf(nodes)} are ${oldKeyType}; a node gets a new key when it leaves and joins again, while another manager runs`
  const userNote = `the users' CA has a ${oldKeyType} key; to replace it, remove all users, and add them again`
  const accountNote = `the ACME account has a ${oldKeyType} key; \`meshctl cert rotate-account\` replaces it`
  return [
    ...(caKeyType === oldKeyType ? [caNote] : []),
    ...(nodes.length > 0 ? [nodeNote] : []),
    ...(userCaKeyType === oldKeyType ? [userNote] : []),
    ...(accountKeyType === oldKeyType ? [accountNote] : []),
  ]
}

function checkCertificates(examination: Examination): Finding[] {
  const { nowMs, caNotAfterMs, expiries = [] } = examination
  return [
    ...checkCa(caNotAfterMs, nowMs),
    ...checkEachNode(examination, ({ observation }) =>
      checkRenewal(examination, "the node's certificate", observation.certificate),
    ),
    ...checkEdgeCertificates(examination.edgeCertificates, nowMs),
    ...(hasOwnDefault(examination.edgeCertificates)
      ? []
      : checkSelfSigned(examination.edgeCertificates)),
    ...checkLego(examination),
    ...expiries.flatMap((expiry) => checkExpiry(expiry, nowMs)),
  ]
}

/** Whether an own default certificate takes the place of the self-signed one. */
export const hasOwnDefault = (certificates: readonly CertificateReport[]): boolean =>
  certificates.some(({ IsDefault }) => IsDefault)

/** Reports the sites for which no certificate can be ordered, grouped by the reason. No CA serves `localhost`. */
function checkSelfSigned(certificates: readonly CertificateReport[]): Finding[] {
  const affected = certificates.filter(
    ({ Status, Names }) => Status === 'none' && !Names.every(isLocalhostName),
  )
  return [...Map.groupBy(affected, ({ LastError = '' }) => LastError)].map(([why, group]) => ({
    severity: 'warning',
    what: `the edge has only a self-signed certificate for ${listOf(group.flatMap(({ Names }) => Names))}`,
    why,
    hint: 'let the edge order a certificate, or add your own with `meshctl cert add`',
  }))
}

/** Reports the managers that could not order a certificate as the leader, because their lego fails. */
function checkLego({ lego = [] }: Examination): Finding[] {
  const what =
    'the DNS provider does not work, so certificates are not renewed while this node leads'
  return mergeProblems(
    lego.flatMap(({ node, problem }): NodeProblem[] => {
      if (problem === null || problem === 'unknown') return []
      const hint = legoRemedies[problem.cause]
      return [{ node, severity: 'warning', what, why: problem.message, hint }]
    }),
  )
}

/**
 * Returns the text and the severity of a finding about an expiry. An expiry that is near is a
 * warning, and an expiry that has passed is an error.
 */
function describeExpiry(
  name: string,
  notAfterMs: number,
  nowMs: number,
): Pick<Finding, 'severity' | 'what'> {
  const time = formatRfc3339(notAfterMs).replace(/\.\d+/, '')
  return nowMs >= notAfterMs
    ? { severity: 'error', what: `${name} expired at ${time}` }
    : { severity: 'warning', what: `${name} expires at ${time}` }
}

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

/** Reports the expiry of a certificate that only a person can renew. */
export function checkExpiry(expiry: Expiry, nowMs: number): Condition[] {
  const { key: id, subject, what, notAfterMs, lifetimeMs = Infinity, remedy: hint } = expiry
  const warnMs = Math.min(expiryWarnMs, Math.max(minWarnMs, lifetimeMs / 3))
  if (notAfterMs - nowMs >= warnMs) return []
  return [{ kind: 'certificate', id, subject, ...describeExpiry(what, notAfterMs, nowMs), hint }]
}

/** Reports a CA that expires within 30 days. */
export function checkCa(notAfterMs: number, nowMs: number): Condition[] {
  const remedy = 'run `meshctl swarm ca --rotate`'
  const expiry = { key: 'ca', subject: 'CA', what: "the cluster's CA", notAfterMs, remedy }
  return checkExpiry(expiry, nowMs).map((it) => {
    return { ...it, what: `${it.what}; nodes cannot connect to each other after that` }
  })
}

/**
 * Reports a node's certificate whose renewal is overdue. A certificate that ends with an expiring
 * CA is not reported, because it cannot be extended.
 */
function checkRenewal(
  { caNotAfterMs, nowMs }: HealthFacts,
  name: string,
  { notBeforeMs, notAfterMs }: NodeObservation['certificate'],
): Finding[] {
  if (nowMs < notBeforeMs + (notAfterMs - notBeforeMs) * overdueShare) return []
  if (caNotAfterMs - nowMs < expiryWarnMs && notAfterMs >= caNotAfterMs) return []
  const hint =
    'a renewal needs a quorum, the control port of a manager, and the external CA if there is one; `journalctl -u meshd` there has the last error'
  return [{ ...describeExpiry(`${name} was not renewed in time, and`, notAfterMs, nowMs), hint }]
}

/** Reports the certificate of a node if its renewal is late. */
export const nodeCertificate = (
  facts: HealthFacts,
  { id, name }: Pick<NodeView, 'id' | 'name'>,
  certificate: NodeObservation['certificate'],
): Condition[] =>
  checkRenewal(facts, `the certificate of node ${name}`, certificate).map((finding) => {
    return { ...finding, kind: 'certificate', id: `node/${id}`, subject: name }
  })

/**
 * Reports a worker's certificate if its renewal is late. A manager reports its own certificate,
 * because the cause may be that there is no leader.
 */
export function workerCertificate(facts: HealthFacts, node: NodeView): Verdict[] {
  if (node.role === 'manager') return []
  const certificate = liveRecordOf(facts.view, node.id)?.certificate
  if (certificate === undefined) return [undecided('certificate', `node/${node.id}`)]
  return nodeCertificate(facts, node, certificate)
}

/** Reports the edge's certificates that are due. Those with the same remedy give one finding. */
function checkEdgeCertificates(
  certificates: readonly CertificateReport[],
  nowMs: number,
): Finding[] {
  const affected = certificates.flatMap(({ Names, Source, Status, ...report }) => {
    const notAfterMs = parseRfc3339(report.NotAfter ?? '') ?? Infinity
    const isUsed = Source === 'own' || report.OrderedNames.length > 0 || 'LastError' in report
    // A certificate that meshd does not renew counts when its end is near.
    // ACME certificates may be valid for a few days only, so they count once their renewal fails.
    const isDue =
      Source === 'own' || report.OrderedNames.length === 0
        ? notAfterMs - nowMs < minWarnMs
        : Status === 'expired' || report.LastError !== undefined
    return isUsed && isDue ? { name: Names[0] ?? '', Source, notAfterMs } : []
  })

  const groups = Map.groupBy(affected, (it) => `${it.Source} ${it.notAfterMs <= nowMs}`)
  return [...groups.values()].map((group) => {
    const name = `the edge's certificate for ${listOf(namesOf(group))}`
    const firstMs = group.reduce((min, { notAfterMs }) => Math.min(min, notAfterMs), Infinity)
    const hint =
      group[0]?.Source === 'own'
        ? 'add a new one with `meshctl cert add`, or remove it with `meshctl cert rm`'
        : '`meshctl cert ls` shows why the order failed; correct that, and run `meshctl cert renew`'
    return firstMs === Infinity
      ? { severity: 'warning', what: `${name} could not be ordered`, hint }
      : { ...describeExpiry(name, firstMs, nowMs), hint }
  })
}

/**
 * Returns an alert for each certificate of the edge that expires, or cannot be ordered or renewed.
 */
export const edgeCertificates = ({ view, nowMs }: HealthFacts): Condition[] =>
  reportCertificates(view.catalog, demandOf(view), nowMs).flatMap((report) => {
    const [subject = ''] = report.Names
    const isOrdered = report.Source !== 'own' && report.Status !== 'expired'
    return checkEdgeCertificates([report], nowMs).map((finding) => ({
      ...finding,
      ...(isOrdered && report.ID !== '' && { what: `${finding.what}, and its renewal fails` }),
      kind: 'certificate',
      id: `edge/${subject}`,
      subject,
      holdMs: isOrdered ? orderHoldMs : defaultHoldMs,
    }))
  })

const certificateLevels: Readonly<Record<CertificateReport['Status'], ApiHealth['Level']>> = {
  valid: 'ok',
  renewing: 'changing',
  ordering: 'changing',
  unused: 'idle',
  expired: 'idle',
  none: 'idle',
  failed: 'unconfirmed',
  'not yet valid': 'unconfirmed',
}

/**
 * Returns the state of one certificate of the edge, or of a name without one.
 *
 * @param hasDefault - See `hasOwnDefault`.
 */
export function healthOfCertificate(
  report: CertificateReport,
  hasDefault: boolean,
  nowMs: number,
): ApiHealth {
  const { Status } = report
  const Text = Status === 'none' ? 'no certificate' : Status
  const [finding] = [
    ...checkEdgeCertificates([report], nowMs),
    ...(hasDefault ? [] : checkSelfSigned([report])),
  ]
  if (finding === undefined) return { Level: certificateLevels[Status], Text }
  const isRenewed = report.OrderedNames.length > 0 && report.Source !== 'own'
  const ofValid = isRenewed ? 'renewal fails' : 'expires soon'
  return healthOfFinding(Status === 'valid' ? ofValid : Text, finding)
}
