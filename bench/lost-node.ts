import { Cluster, eventually, isUp, sleep, type Daemon } from '../test/support/daemon.ts'
import { get } from '../test/support/http.ts'
import { runningTasks } from '../test/support/meshctl.ts'
import { describeSpread, type Figure } from './figure.ts'

const rounds = 20
const port = 18_046
const periodMs = 20
/** Whoever is answered later than that was sent to the lost node first. */
const promptMs = 200

interface Shot {
  readonly beganMs: number
  readonly tookMs: number
  readonly isAnswered: boolean
}

interface Loss {
  readonly what: string
  readonly mustMs: number
  readonly lose: (node: Daemon) => void
  readonly restore: (node: Daemon) => Promise<void> | void
}

export const measureLostNode = (): Promise<Figure[]> =>
  measureLoss({
    what: 'a killed node',
    mustMs: 1000,
    lose: (node) => void node.killNode(),
    restore: (node) => {
      node.start()
      return isUp(node)
    },
  })

export const measureSilentNode = (): Promise<Figure[]> =>
  measureLoss({
    what: 'a silent node',
    mustMs: 2500,
    lose: ({ pid }) => void process.kill(-pid, 'SIGSTOP'),
    restore: ({ pid }) => void process.kill(-pid, 'SIGCONT'),
  })

/** How long after a node is lost its tasks are still asked, by those who come to other nodes. */
async function measureLoss({ what, mustMs, lose, restore }: Loss): Promise<Figure[]> {
  await using cluster = new Cluster()
  const manager = await cluster.startNode('manager')
  const workers = [await cluster.startNode('worker'), await cluster.startNode('worker')]
  await createWeb(manager, '--mode', 'global')
  const samples: number[] = []
  while (samples.length < rounds) {
    await areAllAsked(manager)
    const victim = workers[samples.length % 2] as Daemon
    const others = cluster.daemons.filter((daemon) => daemon !== victim)
    const shots = await askAfter(others, mustMs + 1000, () => lose(victim))
    samples.push(lastLateMs(shots))
    await restore(victim)
  }
  const figure = { what: `${what} is still asked for, worst`, value: Math.max(...samples) }
  return [{ ...figure, unit: 'ms', must: { atMost: mustMs }, spread: describeSpread(samples) }]
}

/** A daemon is killed and started while its ingress goes on: requests there that fail. */
export async function measureLostDaemon(): Promise<Figure[]> {
  await using cluster = new Cluster()
  const manager = await cluster.startNode('manager')
  await cluster.startNode('worker')
  const victim = await cluster.startNode('worker')
  await createWeb(manager, '--replicas', '4', '--constraint', 'node.hostname!=n3')
  await eventually('all run', 60_000, async () => (await runningTasks(manager, 'web')) === 4)
  await eventually('it answers', 20_000, async () => (await ask(victim)).isAnswered)
  let asked = 0
  let failed = 0
  for (let round = 0; round < rounds; round++) {
    const shots = await askAfter([victim], 3000, () => {
      void victim.killDaemon().then(() => victim.start())
    })
    asked += shots.length
    failed += shots.filter(({ isAnswered }) => !isAnswered).length
    await isUp(victim)
  }
  const what = `requests that failed while a daemon was killed ${rounds} times`
  return [{ what, value: failed, unit: `of ${asked}`, must: { atMost: 0 } }]
}

async function createWeb(manager: Daemon, ...flags: string[]): Promise<void> {
  const words = ['service', 'create', '--name', 'web', '--publish', `${port}:80`]
  const { code, stderr } = await manager.meshctl(...words, ...flags, 'meshd/whoami')
  if (code !== 0) throw new Error(stderr)
}

/** Until every node's task is among those that answer. */
async function areAllAsked(manager: Daemon): Promise<void> {
  await eventually('the tasks of all nodes answer', 60_000, async () => {
    const answers = await Promise.all(
      Array.from({ length: 20 }, () => get(`http://${manager.address}:${port}/`)),
    )
    return new Set(answers.map(({ facts }) => facts['node'])).size === 3
  })
}

async function ask({ address }: Daemon): Promise<Shot> {
  const beganMs = performance.now()
  const status = await get(`http://${address}:${port}/`).then(
    (answer) => answer.status,
    () => 0,
  )
  return { beganMs, tookMs: performance.now() - beganMs, isAnswered: status === 200 }
}

async function askAfter(
  nodes: readonly Daemon[],
  durationMs: number,
  happens: () => void,
): Promise<Shot[]> {
  happens()
  const startedMs = performance.now()
  const shots: Promise<Shot>[] = []
  while (performance.now() - startedMs < durationMs) {
    for (const node of nodes) shots.push(ask(node))
    await sleep(periodMs)
  }
  const done = await Promise.all(shots)
  return done.map((shot) => ({ ...shot, beganMs: shot.beganMs - startedMs }))
}

/** When the last request began that was not answered promptly. */
function lastLateMs(shots: readonly Shot[]): number {
  const late = shots.filter(({ tookMs, isAnswered }) => !isAnswered || tookMs > promptMs)
  return Math.round(Math.max(0, ...late.map(({ beganMs }) => beganMs)))
}
