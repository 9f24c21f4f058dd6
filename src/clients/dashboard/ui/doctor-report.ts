// The doctor's latest report, for its page and for the count on its tab. Every node runs probes for a
// report, so it is renewed rarely, unless the user asks or a node's state changes.
import { signal } from '@preact/signals'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import { call } from './api.ts'
import { repeatWhileVisible, type Polled } from './polling.ts'
import { nodes } from './store.ts'

/** Timeout of the request for the doctor's report, which takes up to two minutes in a large cluster. */
const timeoutMs = 125_000
const renewAfterMs = 5 * 60_000
/** Shortest time between two reports, also if a node comes and goes. */
const minRenewAfterMs = 15_000

export const doctorReport = signal<Polled<DoctorReport> & { readonly atMs?: number }>({})
export const isDoctorRunning = signal(false)
let startedAtMs = 0
/** The states of the nodes when the latest request began. */
let checkedStates = ''

const statesOfNodes = (): string =>
  nodes
    .peek()
    .map(({ ID, State, ManagerStatus }) => [ID, State, ManagerStatus])
    .join()

function isOutdated(): boolean {
  const maxAgeMs = statesOfNodes() === checkedStates ? renewAfterMs : minRenewAfterMs
  return Date.now() - startedAtMs >= maxAgeMs
}

/** Asks for a new report, unless a request is under way. */
export async function runDoctor(): Promise<void> {
  if (isDoctorRunning.peek()) return
  isDoctorRunning.value = true
  startedAtMs = Date.now()
  checkedStates = statesOfNodes()
  try {
    // The windows take turns, because six slow requests would hold all of the browser's connections.
    const data = await navigator.locks.request('doctor', () =>
      call({ signal: AbortSignal.timeout(timeoutMs), timeoutMs }, 'GET /mesh/doctor'),
    )
    doctorReport.value = { data, atMs: Date.now() }
  } catch (error) {
    doctorReport.value = { ...doctorReport.peek(), error: errorMessage(error) }
  }
  isDoctorRunning.value = false
}

/** Renews the report while the tab is visible. Returns a function that stops. */
export const followDoctor = (): (() => void) =>
  repeatWhileVisible({
    delayMs: 2000,
    run: async () => (isOutdated() ? runDoctor() : undefined),
    onError: () => {},
  })
