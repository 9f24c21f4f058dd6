// A site on both examples, deployed as their pages say, with a visitor who writes through the floating IP.
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import type { Machine } from '#test/support/docker/engine-fixture.ts'
import { eventually } from '#test/support/eventually.ts'
import { runningTasks } from '#test/support/meshctl.ts'
import type { Ledger } from '#test/support/volumes/ledger.ts'
import { readSourceFile } from '#tools/packaging/release.ts'
import {
  inSeconds,
  runOnMachine,
  startExampleCluster,
  testAddress,
  type ExampleCluster,
  type ExampleCopy,
} from './example-cluster.ts'
import { floatingIp, HetznerStandIn } from './hetzner-stand-in.ts'
import { startVisitor, writeSite } from './site.ts'

export interface ReplicatedSite extends ExampleCluster {
  readonly provider: HetznerStandIn
  readonly ledger: Ledger
}

/** A member of the database, as Patroni's `GET /cluster` lists it. */
interface PatroniMember {
  readonly name: string
  readonly role: string
  readonly state: string
}

export async function startReplicatedSite(scope: AsyncDisposableStack): Promise<ReplicatedSite> {
  const cluster = await startExampleCluster(scope)
  const { fixture, postgres, address } = cluster
  await postgres.run(postgres.commands('Deploy it'))

  const provider = scope.use(new HetznerStandIn(fixture.machines))
  const api = await provider.listen(testAddress)
  for (const machine of fixture.machines) {
    await runOnMachine(machine, `ip address add ${floatingIp.address}/32 dev eth0`)
  }
  address.write('.env', `FLOATING_IP_ID=${floatingIp.id}\nHETZNER_API=${api}\n`)
  address.write('token.txt', `${floatingIp.token}\n`)
  await Promise.all([
    address.run(address.commands('A floating IP at Hetzner')),
    deployShop(postgres, 'db'),
  ])

  const ledger = scope.use(await startVisitor(() => floatingIp.address))
  const site = { ...cluster, provider, ledger }
  await waitUntilWhole(site)
  return site
}

/** Deploys the README's application, connected to the database of a stack. */
export async function deployShop(folder: ExampleCopy, stack: string): Promise<void> {
  const readme = readSourceFile('docs/examples/postgres-ha/README.md')
  const application = /```yaml\n([^]*?)```/.exec(readme)?.[1] ?? ''
  folder.write('shop.yaml', application.replaceAll(/db(?=_primary|_clients)/g, stack))
  writeSite(folder)
  await folder.run('meshctl stack deploy -c shop.yaml -c site.yaml shop')
}

/** Runs a command in the only task that a service has on a machine. */
export async function execOn(
  { fixture }: ExampleCluster,
  machine: Machine,
  service: string,
  command: string,
): Promise<string> {
  const [id, ...others] = await fixture.containers(machine, service)
  assert.ok(
    machine.engine && id && others.length === 0,
    `${machine.name} runs one task of ${service}`,
  )
  return await machine.engine.docker('exec', id, 'sh', '-ec', command)
}

/** Asserts that a response of Patroni's `GET /cluster` has a primary, and two standbys that stream. */
function assertReplicates(response: string): void {
  const { members } = JSON.parse(response) as { members: PatroniMember[] }
  const states = members.map(({ role, state }) => `${role} ${state}`).toSorted()
  assert.deepEqual(states, ['leader running', 'replica streaming', 'sync_standby streaming'])
}

/**
 * Waits until the site could lose any machine again: each machine has a working member of both kinds,
 * and only the holder of the address runs its task. Returns the machine of the primary.
 */
export function waitUntilWhole(site: ReplicatedSite): Promise<Machine> {
  const { fixture, provider } = site
  const [first] = fixture.machines
  const check = async (): Promise<Machine> => {
    assertReplicates(await execOn(site, first, 'db_pg', 'curl -fsSm5 localhost:8008/cluster'))
    for (const service of ['db_pg', 'db_etcd', 'db_primary', 'shop_web']) {
      assert.equal(await runningTasks(first.daemon, service), 3, service)
    }

    const primaries: Machine[] = []
    for (const machine of fixture.machines) {
      await execOn(site, machine, 'db_etcd', 'curl -fsSm5 localhost:2379/health')
      const claims = await fixture.containers(machine, 'address_claim')
      assert.equal(claims.length, machine === provider.holder ? 1 : 0, `claims on ${machine.name}`)
      const isStandby = await execOn(
        site,
        machine,
        'db_pg',
        'psql -Atc "select pg_is_in_recovery()"',
      )
      if (isStandby === 'f') primaries.push(machine)
    }
    assert.equal(primaries.length, 1)
    return primaries[0] as Machine
  }
  return eventually(check, 180_000, 2000)
}

/** Runs an action, waits for writes, and checks every confirmed write. Reports the longest time without writes. */
export async function measureOutage(
  t: TestContext,
  { ledger }: ReplicatedSite,
  label: string,
  action: () => Promise<unknown>,
): Promise<void> {
  await ledger.waitForWrites()
  const { count } = ledger
  await action()
  await ledger.waitForWrites()
  await ledger.assertComplete()
  const outage = inSeconds(ledger.maxGapMs(count))
  t.diagnostic(`${label}: ${outage} without writes, 0 of ${ledger.count} lost`)
}
