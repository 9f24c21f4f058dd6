// Addresses of stand-alone containers change hands on real engines, while clients ask for their hosts.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { enginesUnavailable } from '#test/e2e/engines/run-scenarios.ts'
import { sleep, waitUntilUp } from '#test/support/daemon.ts'
import { EngineFixture, type Machine } from '#test/support/docker/engine-fixture.ts'
import type { LanEngine } from '#test/support/docker/lan-engine.ts'
import { eventually } from '#test/support/eventually.ts'
import { getOver } from '#test/support/http.ts'
import { ok } from '#test/support/meshctl.ts'

const options = { skip: enginesUnavailable() }

/** The containers of one node. Each answers with its name, and is asked there and through a tunnel. */
class ContainerSites {
  readonly machine: Machine
  readonly engine: LanEngine
  readonly #fixture: EngineFixture

  constructor(fixture: EngineFixture, machine: Machine) {
    this.#fixture = fixture
    this.machine = machine
    this.engine = machine.engine ?? assert.fail()
  }

  async run(name: string, network = 'proxy', port = 8000, ...moreLabels: string[]): Promise<void> {
    const id = `${name}-${this.machine.name}`
    const labels = [
      'traefik.enable=true',
      `traefik.http.routers.${id}.rule=Host(\`${id}.test\`)`,
      `traefik.http.services.${id}.loadbalancer.server.port=${port}`,
      ...moreLabels,
    ].map((label) => `--label=${label}`)
    const flags = `-d --name ${name} --network ${network} --restart always --stop-signal KILL`
    const script = `echo ${name} >/tmp/index.html && exec httpd -f -p ${port} -h /tmp`
    await this.engine.docker('run', ...flags.split(' '), ...labels, 'busybox', 'sh', '-c', script)
  }

  addressOf(name: string): Promise<string> {
    return this.engine.docker(
      'inspect',
      '-f',
      '{{.NetworkSettings.Networks.proxy.IPAddress}}',
      name,
    )
  }

  /** Returns the distinct answers for a host: `own`, the name of another container, or a status. */
  async ask(name: string): Promise<string[]> {
    const host = `${name}-${this.machine.name}.test`
    const answers = [this.machine, this.#fixture.machines[0]].map(async (entry) => {
      const socket = await this.#fixture.connect(entry, 80)
      const { status, body } = await getOver(socket, { host }, 45_000)
      if (status !== 200) return String(status)
      return body.trim() === name ? 'own' : body.trim()
    })
    return [...new Set(await Promise.all(answers))]
  }

  waitUntilServed(names: readonly string[]): Promise<void> {
    return eventually(async () => {
      for (const name of names) assert.deepEqual([name, await this.ask(name)], [name, ['own']])
    }, 30_000)
  }

  /** Returns the distinct answers from the start of an action until all hosts are served after it. */
  async watch(names: readonly string[], action: () => Promise<unknown>): Promise<string[]> {
    const answers = new Set<string>()
    let isDone = false
    const clients = names.map(async (name) => {
      while (!isDone) {
        for (const answer of await this.ask(name)) answers.add(answer)
        await sleep(100)
      }
    })
    const done = action()
      .then(() => this.waitUntilServed(names))
      .finally(() => (isDone = true))
    await Promise.all([done, ...clients])
    return [...answers]
  }
}

/** Runs a scenario on a worker with the system's engine, and at once on a worker with the current engine. */
async function onBothEngines(
  engineFlags: readonly string[],
  scenario: (sites: ContainerSites) => Promise<void>,
): Promise<void> {
  await using fixture = await EngineFixture.ofEngines(['system', 'system', 'current'], {
    engineFlags,
    place: (_, number) => ({ role: number === 1 ? 'manager' : 'worker' }),
  })
  const [manager, ...workers] = fixture.machines
  await ok(manager, 'edge', 'enable')
  for (const { name, engine } of workers) {
    await engine?.docker('network', 'create', 'proxy')
    await ok(manager, 'edge', 'update', '--containers-add', name)
  }

  const runs = workers.map((machine) => scenario(new ContainerSites(fixture, machine)))
  await Promise.allSettled(runs)
  await Promise.all(runs)
  assert.doesNotMatch(await ok(manager, 'route', 'ls'), /cannot check/)
}

test('no host is answered by another container while the engine restarts', options, () =>
  onBothEngines(['--live-restore=false'], async (sites) => {
    const { engine } = sites
    const names = ['blog', 'shop', 'wiki', 'mail', 'admin']
    for (const name of names) await sites.run(name)
    await sites.waitUntilServed(names)

    const crash = () => engine.crash().then(() => engine.restart())
    for (const restart of [crash, () => engine.upgrade()]) {
      const answers = await sites.watch(names, restart)
      assert.deepEqual(
        answers.filter((answer) => names.includes(answer)),
        [],
      )
    }
  }),
)

test(
  'without the daemon, the ingress serves only containers that keep their address',
  options,
  () =>
    onBothEngines([], async (sites) => {
      const { engine, machine } = sites
      const login = `login-${machine.name}`
      for (const name of ['kept', 'removed', 'moved', login]) await sites.run(name)
      await sites.run('sidecar', 'container:kept', 8001)
      await sites.run('local', 'host')
      await sites.run(
        'guarded',
        'proxy',
        8000,
        `traefik.http.routers.guarded-${machine.name}.middlewares=${login}`,
        `traefik.http.middlewares.${login}.forwardauth.address=http://${login}:8000/`,
      )
      const kept = ['kept', 'sidecar']
      const lost = ['removed', 'moved', 'local']
      const all = [...kept, ...lost, 'guarded']
      await sites.waitUntilServed(all)

      const restoreLive = () => engine.crash().then(() => engine.restart())
      assert.deepEqual(await sites.watch(all, restoreLive), ['own'])

      const replaceContainers = async (): Promise<void> => {
        process.kill(machine.daemon.pid, 'SIGKILL')
        for (const name of ['removed', 'moved', login]) {
          const address = await sites.addressOf(name)
          if (name === 'moved') await engine.docker('network', 'disconnect', 'proxy', name)
          else await engine.docker('rm', '-f', name)
          await sites.run(`after-${name}`)
          assert.equal(await sites.addressOf(`after-${name}`), address)
        }
        await engine.docker('rm', '-f', 'local')
        await sites.run('after-local', 'host')

        const answers = await Promise.all(lost.map((name) => sites.ask(name)))
        assert.deepEqual(answers, [['503'], ['503'], ['503']], machine.name)
        for (const answer of await sites.ask('guarded')) assert.match(answer, /^5\d\d$/)

        machine.daemon.start()
        await waitUntilUp(machine.daemon)
        await engine.docker('network', 'connect', 'proxy', 'moved')
        await sites.waitUntilServed(['moved', 'after-moved', 'after-local'])
      }
      assert.deepEqual(await sites.watch(kept, replaceContainers), ['own'])
    }),
)
