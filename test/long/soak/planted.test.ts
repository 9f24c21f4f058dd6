// Shows that each check of the soak test can fail. Each row damages a real cluster as a bug would,
// without the knowledge of the checks.
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { acceptFlagsIn, ok } from '#test/support/meshctl.ts'
import type { SoakCheck } from '#test/support/soak/checks.ts'
import { soakUnavailable } from '#test/support/soak/cluster.ts'
import type { SoakMachine } from '#test/support/soak/machine.ts'
import { deployBroken, undoLastDeploy } from '#test/support/soak/releases.ts'
import { SoakRounds } from '#test/support/soak/rounds.ts'
import { brokenVersion, clientAddress, image, witnessLabel } from '#test/support/soak/stacks.ts'

interface PlantedDamage {
  /** Does the damage. What it defers runs after the check has failed. */
  readonly plant: (rounds: SoakRounds, repairs: AsyncDisposableStack) => Promise<unknown>
  readonly expected: RegExp
}

const ledgerOf = ({ dir }: SoakMachine): string => join(dir, 'volumes/shop_data/_data/ledger')

/** Waits for a confirmed write to `shop_db`, and returns the machine that has it. */
async function findHome({ cluster, operator }: SoakRounds): Promise<SoakMachine> {
  await waitFor('a write', () => operator.history.writes.some((it) => it.service === 'shop_db'))
  return cluster.machines.find((machine) => existsSync(ledgerOf(machine))) ?? assert.fail()
}

/** Filters the packets that arrive at n4 with nftables `rules`, until the repairs run. */
async function filterArriving(
  { cluster }: SoakRounds,
  repairs: AsyncDisposableStack,
  rules: string,
) {
  const machine = cluster.machine('n4')
  const chain = `chain arriving { type filter hook prerouting priority 0; ${rules}; }`
  await machine.run('nft', `table ip planted { ${chain}; }`)
  repairs.defer(async () => {
    await machine.run('nft', 'delete table ip planted')
  })
}

/** Makes n4 refuse the clients of a published port, which no node can notice. */
const refuseClients = (rounds: SoakRounds, repairs: AsyncDisposableStack) =>
  filterArriving(rounds, repairs, `ip saddr ${clientAddress} tcp dport 8080 reject with tcp reset`)

const damages: Record<SoakCheck, PlantedDamage> = {
  'no confirmed write is lost': {
    plant: async (rounds) => writeFileSync(ledgerOf(await findHome(rounds)), ''),
    expected: /shop_db lacks write/,
  },
  'no volume has two writers': {
    async plant(rounds, repairs) {
      const { engine } = await findHome(rounds)
      await engine.docker('run', '-d', '--name=twin', '--volume=shop_data:/data', image)
      repairs.defer(async () => {
        await engine.docker('rm', '-f', 'twin')
      })
    },
    expected: /locked volume/,
  },
  'no promised request fails': { plant: refuseClients, expected: /port 8080 on n4/ },
  'the cluster converges': { plant: refuseClients, expected: /port 8080 on n4/ },
  'doctor agrees with the clients': { plant: refuseClients, expected: /no error, but port 8080/ },
  'every accepted operation has ended': {
    async plant({ operator, cluster }) {
      await operator.run('config create lost -', { input: '1', sets: { 'config lost': 'exists' } })
      await ok(cluster.machine('n1'), 'config', 'rm', 'lost')
    },
    expected: /config lost is ""/,
  },
  'nothing is left over': {
    async plant({ cluster }, repairs) {
      const path = join(cluster.machine('n3').dir, 'tmp/meshd-planted')
      mkdirSync(path)
      repairs.defer(() => rmSync(path, { recursive: true }))
    },
    expected: /n3 has tmp\/meshd-planted/,
  },
  'the routes equal a fresh compilation': {
    async plant(rounds, repairs) {
      // Without its connections to the mesh, the worker misses the change.
      await filterArriving(rounds, repairs, 'tcp dport 7946 drop; tcp sport 7946 drop')
      await rounds.operator.run(
        'service update -d --label-add mesh.route.redirect-from=www.shop-web.test shop_web',
      )
    },
    expected: /n4 has \{.* in place of .*www\.shop-web/,
  },
  'no command stays refused': {
    plant: ({ operator }) => operator.insist('network rm proxy', undefined, 0),
    expected: /network rm proxy/,
  },
  'no first or last call of a task fails': {
    async plant({ operator }, repairs) {
      await operator.run('service update --label-add mesh.callers=none witness')
      repairs.defer(() => operator.insist(`service update -d --label-add ${witnessLabel} witness`))
      await operator.run('service restart shop_admin')
    },
    expected: /first call of shop_admin.*last call of shop_admin/s,
  },
  'no broken release goes live': {
    async plant({ operator }, repairs) {
      // A deploy onto a stopped stack sends no request to its tasks.
      await operator.run('stack stop news')
      await deployBroken(operator, brokenVersion('500', 'planted'))
      repairs.defer(() => undoLastDeploy(operator, '--detach'))
    },
    expected:
      /the deploy of broken-500-planted has succeeded.*news_web on .* 500 broken-500-planted/s,
  },
  'no forbidden client gets through': {
    plant: ({ operator }) => operator.run('service update -d --label-rm mesh.callers shop_db'),
    expected: /blog_web calls shop_db/,
  },
  'no answer comes from the wrong service': {
    async plant({ operator, cluster }) {
      await operator.run('service update -d --publish-rm 80 shop_web')

      // The port leads past the password of blog_web, so meshctl first stops.
      const { daemon } = cluster.machine('n1')
      const publish = ['service', 'update', '--publish-add', '8080:80', 'blog_web']
      const refusal = await daemon.meshctl(...publish)
      assert.equal(refusal.code, 4, refusal.stderr)
      await ok(daemon, ...publish, ...acceptFlagsIn(refusal.stderr))

      // The clients choose their requests at random, and stop at the first check.
      const movedAt = operator.history.exchanges.length
      await waitFor('a request to the moved port', () =>
        operator.history.exchanges.slice(movedAt).some(({ probe }) => probe.target === 8080),
      )
    },
    expected: /port 8080 .* app blog_web/,
  },
  'no process dies': {
    plant: async ({ cluster }) =>
      process.kill(cluster.machine('n4').ingressPid ?? assert.fail(), 'SIGKILL'),
    expected: /n4: .*lost the ingress/,
  },
  'every manager votes': {
    async plant(rounds) {
      await rounds.operator.run('node demote n3')
      const isWorker = async () =>
        (await rounds.operator.membership('n3'))?.ControlAvailable === false
      await waitFor('n3 has no vote', isWorker)
      await rounds.testVotes(1)
    },
    expected: /cannot write without n2/,
  },
}

test('each check finds its planted bug', { skip: soakUnavailable() ?? false }, async (t) => {
  await using rounds = new SoakRounds(() => {})
  await rounds.start()

  for (const [check, { plant, expected }] of Object.entries(damages)) {
    await t.test(check, async () => {
      await using repairs = new AsyncDisposableStack()
      repairs.defer(() => rounds.clients.stop())
      const reasons = async (): Promise<string> => {
        const violations = [...(await rounds.missedGoals(true)), ...(await rounds.end())]
        return violations.flatMap((it) => (it.check === check ? it.text : [])).join('\n')
      }
      rounds.begin()
      assert.doesNotMatch(await reasons(), expected)

      rounds.begin()
      await plant(rounds, repairs)
      await eventually(async () => assert.match(await reasons(), expected), 120_000, 1000)
    })
  }
})
