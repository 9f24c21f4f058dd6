// What each manager reports by itself, because no leader may be there to do it, or to know it.
import type { NodeId } from '#mesh/base/ids.ts'
import type { NodeObservation } from '#model/diagnosis/observations.ts'
import { namesOf } from '#model/diagnosis/report.ts'
import { managersOf, nodeById } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import { findLateRenewal, noQuorum } from './cluster-rules.ts'
import { defaultHoldMs, present, type AlertCondition } from './condition.ts'
import { failingController } from './node-rules.ts'

/** What one manager knows of itself. */
export interface ManagerFacts {
  readonly view: ClusterView
  readonly nowMs: number
  readonly self: NodeId
  readonly hasLeader: boolean
  /** It cannot write its Raft log. A sole manager still leads then, but stores no alert. */
  readonly isStalled: boolean
  /** The names of its controllers whose passes keep ending with a bug. */
  readonly failing: readonly string[]
  readonly certificate: NodeObservation['certificate']
  readonly caNotAfterMs: number
}

/** Lists the conditions of one manager. */
export function managerConditions(facts: ManagerFacts): AlertCondition[] {
  const name = nodeById(facts.view.catalog, facts.self)?.name ?? facts.self
  return [...quorum(facts, name), ...nodeCertificate(facts, name), ...controllers(facts, name)]
}

const controllers = ({ failing, self }: ManagerFacts, Subject: string): AlertCondition[] =>
  failing.map((name) => {
    const { Severity, Problem: Detail, Remedy } = failingController(name)
    const about = { Kind: 'controller', Subject, Severity, holdMs: defaultHoldMs } as const
    return present(`${self}/${name}`, {
      ...about,
      Title: `Manager ${Subject} cannot reconcile ${name}`,
      Detail,
      Remedy,
    })
  })

function quorum(facts: ManagerFacts, Subject: string): AlertCondition[] {
  const { view, self, hasLeader, isStalled } = facts
  if (hasLeader && !isStalled) return []
  const about = { Kind: 'no-quorum', Subject, Severity: 'error', holdMs: defaultHoldMs } as const
  if (isStalled) {
    const Title = `Manager ${Subject} cannot write to its disk`
    const Detail = 'it takes no part in the quorum until it can'
    return [present(self, { ...about, Title, Detail, Remedy: 'run `meshctl doctor` there' })]
  }
  const managers = managersOf(view.catalog)
  const missing = managers.filter(({ id }) => !isPresent(presenceOf(view.observed, id)))
  const { Problem: Detail, Remedy } = noQuorum(managers.length, namesOf(missing), false)
  const Title = `Manager ${Subject} has lost its quorum`
  return [present(self, { ...about, Title, Detail, Remedy })]
}

/** Reports the certificate of the node `self`, whose name is `Subject`, if its renewal is late. */
export function nodeCertificate(
  facts: Pick<ManagerFacts, 'self' | 'certificate' | 'caNotAfterMs' | 'nowMs'>,
  Subject: string,
): AlertCondition[] {
  const late = findLateRenewal(facts.certificate, facts.caNotAfterMs, facts.nowMs)
  if (late === null) return []
  const { Severity, text, Remedy } = late
  const Title = `The certificate of node ${Subject} ${text}`
  const about = { Kind: 'certificate', Subject, Severity, holdMs: defaultHoldMs } as const
  return [present(`node/${facts.self}`, { ...about, Title, Detail: '', Remedy })]
}
