import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { ingressReportSchema, toIngressReport } from '#api/metrics/ingress-report.ts'
import { closedPortReasons, listIngressPorts } from '#node/ingress-control/port-status.ts'
import { defaultIngressOptions } from '#model/labels/ingress-options.ts'
import { showNodeError, showPortWarnings } from '#model/node-errors.ts'
import type { BindState } from '#wire/ingress-message.ts'

const self = nodeId('0'.repeat(25))
const address = { protocol: 'tcp', host: '::', port: 80 } as const

/** The warnings that `ingress ls` shows for a port whose only address is in this state. */
function warningsOf(state: BindState): string {
  const { protocol, port } = state
  const endpoints = [{ task: 't', node: self, generation: 1, targetPort: 80, preferred: true }]
  const service = { serviceId: 's', serviceName: 'web', options: defaultIngressOptions }
  const listeners = [{ protocol, port, ...service, endpoints }]
  const table = { version: 1, self, listeners, peers: [], localTasks: [] }
  const sent = toIngressReport(listIngressPorts({ table, bindStates: [state] }))
  const [report] = ingressReportSchema.parse(sent).Ports
  assert.equal(report?.Bound, false)
  return showPortWarnings(report)
}

for (const [error, port, expected] of [
  ['EACCES', 80, /^"permission denied \(EACCES\): ports below 1024 .*CAP_NET_BIND_SERVICE/],
  ['EACCES', 8080, /^"permission denied \(EACCES\) at ::" .*SELinux/],
  ['EPERM', 80, /^"permission denied \(EPERM\)/],
  ['EADDRNOTAVAIL', 80, /^"the node does not have ::" \(try: add the address/],
  ['EAFNOSUPPORT', 80, /enable IPv6/],
  ['EMFILE', 80, /^"too many files are open" .*ulimit/],
  ['EINVAL', 80, /^"cannot bind :: \(EINVAL\)/],
] as const) {
  test(`explains ${error} on port ${port} in ingress ls and in the node's record`, () => {
    const failed = { ...address, port, state: 'failed', error } as const
    assert.match(warningsOf(failed), expected)
    const record = closedPortReasons([String(port)], { table: null, bindStates: [failed] })
    assert.match(
      showNodeError(record.portConflicts[port] ?? '', record.portRemedies?.[port]),
      expected,
    )
  })
}

test('blames another program only for EADDRINUSE', () => {
  assert.match(
    warningsOf({ ...address, state: 'taken' }),
    /^"another program listens at ::" \(try: /,
  )
})

test('shows the error of an invalid listener', () => {
  assert.equal(
    warningsOf({ ...address, host: '', state: 'invalid', error: 'bad label' }),
    `"bad label" (try: check the port's mesh.ingress labels)`,
  )
})

test("keeps thousands of closed ports within the size of a node's record", () => {
  const ports = Array.from({ length: 2000 }, (_, at) => at + 1)
  const bindStates = ports.map((port) => ({ ...address, port, state: 'taken' }) as const)
  const { portConflicts, portRemedies } = closedPortReasons(ports.map(String), {
    table: null,
    bindStates,
  })
  const { more, ...listed } = portConflicts
  assert.ok(JSON.stringify([listed, portRemedies]).length <= 4096)
  assert.match(more ?? '', new RegExp(`^${2000 - Object.keys(listed).length} ports`))
})
