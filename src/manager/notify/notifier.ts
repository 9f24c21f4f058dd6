// The two sources of alerts on a node: the cluster, while it leads, and the manager itself.
import type { Disk } from '#mesh/base/disk.ts'
import { isJsonObject, tryParseJson } from '#mesh/base/json.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import { earliestExpiryMs } from '#mesh/identity/certificate-authority.ts'
import { validityOf } from '#mesh/identity/pem.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { memoize } from '#model/catalog-object.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import type { Cluster } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import { alertStateOf, alertStateWriter, noAlerts, type AlertState } from '#model/notify/alert.ts'
import { receiverKind, receiversOf } from '#model/notify/receiver.ts'
import type { ClusterView } from '#model/observed.ts'
import { Controller, failingControllers } from '#platform/runtime/controller.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { clusterConditions, managerConditions } from '../health/alert-rules.ts'
import type { ManagerFacts } from '../health/condition.ts'
import { whileLeader, type WhileLeaderDeps } from '../leader/while-leader.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { AlertLoop, alertPeriodMs, type AlertLoopDeps, type AlertSource } from './alert-loop.ts'
import { expiriesOf } from './expiries.ts'
import { sendMessage } from './send.ts'

/** What notifications need of the daemon. */
export interface NotifierDeps extends WhileLeaderDeps {
  readonly node: WhileLeaderDeps['node'] &
    Pick<MeshNode, 'self' | 'clusterId' | 'role' | 'leader' | 'propose' | 'stallError'>
  readonly view: () => ClusterView
  /** The node's current certificate. */
  readonly certificatePem: () => string
  /** Returns why tasks are pending, by task id and by service id. */
  readonly explanations: () => ReadonlyMap<string, Explanation>
  readonly disk: Pick<Disk, 'read' | 'replace'>
  readonly random: Random
  /** Sends one message. The default is `sendMessage`, which tests replace. */
  readonly send?: typeof sendMessage
}

/** Sends notifications until disposal. It does nothing on a worker, or without a receiver. */
export function startNotifier(deps: NotifierDeps): Disposable {
  const { node, view, clock, send = sendMessage } = deps
  const shared: AlertLoopDeps = {
    ...deps,
    receivers: () => receiversOf(view().catalog).filter((it) => it.ClusterID === node.clusterId),
    send: (receiver, events, signal) => {
      const sender = nodeById(view().catalog, node.self)?.name ?? node.self
      return send(receiver, { cluster: node.clusterId, sender, events }, { clock, signal })
    },
  }

  const spec = { name: 'alerts', kinds: [], resyncMs: alertPeriodMs }
  const scope = new DisposableStack()
  scope.use(
    whileLeader(spec, deps, (term) => new AlertLoop(clusterSource(deps), term.controller, shared)),
  )
  const controller = scope.use(
    new Controller({ ...spec, pass: (signal) => own.pass(signal) }, deps),
  )
  const own: AlertLoop = new AlertLoop(managerSource(deps), controller, shared)
  return scope
}

const caOf = memoize(({ CaCertificatePem, CaIntermediatePem }: Cluster) => ({
  notAfterMs: earliestExpiryMs([CaCertificatePem, CaIntermediatePem]),
}))

function caNotAfterMsOf({ catalog }: ClusterView): number {
  const cluster = clusterOf(catalog)?.body
  return cluster === undefined ? Infinity : caOf(cluster).notAfterMs
}

/** Returns a reader of a certificate's validity, which parses only a new one. */
function validityReader(): (pem: string) => ManagerFacts['certificate'] {
  let last: { readonly pem: string; readonly validity: ManagerFacts['certificate'] } | undefined
  return (pem) => {
    if (last?.pem !== pem) last = { pem, validity: validityOf(pem) }
    return last.validity
  }
}

function clusterSource({ node, view, explanations, clock }: NotifierDeps): AlertSource {
  return {
    async load() {
      const { catalog: known } = view()
      const isUsed =
        known.list(receiverKind).length > 0 ||
        Object.keys(alertStateOf(known).Deliveries).length > 0
      if (!isUsed) return null

      // A leader that is cut off must not send what its successor sends.
      await node.barrier()
      const { catalog } = view()
      const changeTo = alertStateWriter(catalog)
      return {
        state: alertStateOf(catalog),
        async replace(state) {
          // The leader's own disk may be the one that is nearly full.
          const result = await node.propose([changeTo(state)], { isEssential: true })
          if (result.kind === 'refused') throw new MeshError({ code: result.refusal.code })
        },
      }
    },

    conditions() {
      return clusterConditions({
        view: view(),
        nowMs: clock.nowMs(),
        explanations: explanations(),
        clusterId: node.clusterId,
        expiries: expiriesOf(view().catalog),
        caNotAfterMs: caNotAfterMsOf(view()),
      })
    },
  }
}

/** The file of a manager's own alerts. With it, the manager can resolve an alert after a restart, such as that of `--force-new-cluster`. */
const statePath = 'alerts.json'

/** Returns the source of a manager's own alerts. It saves them in the background, because the disk may be the problem. */
function managerSource(deps: NotifierDeps): AlertSource {
  const { node, view, certificatePem, disk, clock, log } = deps
  const readValidity = validityReader()
  let current: AlertState | undefined
  const writes = new SerialLoop(clock, 0, () =>
    disk
      .replace(statePath, Buffer.from(JSON.stringify({ cluster: node.clusterId, state: current })))
      .catch((err: unknown) => log.debug({ err }, 'cannot save the state of alerts')),
  )
  const replace = (state: AlertState): void => {
    current = state
    void writes.run()
  }

  return {
    async load() {
      // An empty catalog has not been read yet, and says nothing about the receivers.
      if (node.role !== 'manager' || clusterOf(view().catalog) === null) return null
      current ??= decodeState(await disk.read(statePath).catch(() => null), node.clusterId)
      return { state: current, replace }
    },

    conditions() {
      const conditions = managerConditions({
        view: view(),
        nowMs: clock.nowMs(),
        self: node.self,
        hasLeader: node.leader().leader !== null,
        failing: failingControllers(),
        isStalled: node.stallError() !== null,
        certificate: readValidity(certificatePem()),
        caNotAfterMs: caNotAfterMsOf(view()),
      })
      return [conditions]
    },
  }
}

/** Reads the saved alerts. A file that is missing, damaged or from an earlier cluster has none. */
function decodeState(file: Uint8Array | null, clusterId: string): AlertState {
  const saved = file && tryParseJson(Buffer.from(file).toString())
  const isOwn = isJsonObject(saved) && saved['cluster'] === clusterId
  return isOwn ? (saved['state'] as unknown as AlertState) : noAlerts
}
