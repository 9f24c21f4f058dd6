import assert from 'node:assert/strict'
import { test } from 'node:test'
import { clusterPortRemedies, openPortsCommand } from '#manager/health/firewall-remedies.ts'
import type { ExaminedNode, FirewallObservation } from '#model/diagnosis/observations.ts'

const firewalld: FirewallObservation = {
  name: 'firewalld',
  clientZone: 'public',
  peerZones: ['meshd'],
  bridgeZone: 'docker',
  closedBridges: [],
}
const observed = (name: string, firewall?: FirewallObservation): ExaminedNode =>
  ({ name, result: { kind: 'observed', observation: { firewall } } }) as ExaminedNode

test("a published port is opened in the clients' zone and in that of the nodes", () => {
  assert.equal(
    openPortsCommand(firewalld, ['80/tcp'], true),
    'firewall-cmd --permanent --zone public --add-port 80/tcp && firewall-cmd --permanent --zone meshd --add-port 80/tcp && firewall-cmd --reload',
  )
})

test('each node gets the commands of its own firewall for a cluster port', () => {
  const ufw = { name: 'ufw' } as const
  const nodes = [observed('a', ufw), observed('b', firewalld), observed('c'), observed('d', ufw)]
  assert.deepEqual(clusterPortRemedies(nodes, ['7946/udp']), [
    'on a and d, ufw is active: run `ufw allow 7946/udp`',
    'on b, firewalld is active: run `firewall-cmd --permanent --zone meshd --add-port 7946/udp && firewall-cmd --reload`',
  ])
})

test('a node that cannot be asked gets the commands of both firewalls', () => {
  const silent = { name: 'a', result: { kind: 'silent', error: '' } } as ExaminedNode
  assert.match(
    clusterPortRemedies([silent], ['2377/tcp']).join(),
    /ufw allow 2377\/tcp.*--add-port 2377\/tcp/,
  )
})
