// What the operator of the soak test does. A new feature adds a row.
import { join } from 'node:path'
import { exitCodes } from '#clients/meshctl/session/command-error.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { projectMachine, roles, type MachineName } from './cluster.ts'
import { hostPort, hostPortService } from './kept-port.ts'
import type { SoakOperator } from './operator.ts'
import { failOver, rebootLocked, returnToSnapshot } from './recoveries.ts'
import { deployAndReturnData, deployBroken, deployBrokenDiary, undoLastDeploy } from './releases.ts'
import {
  brokenVersion,
  floatingAddress,
  image,
  pushedImage,
  servicesOf,
  witnessLabel,
} from './stacks.ts'

/** The random arguments of an action and its inverse. */
export interface ActionDraw {
  readonly node: MachineName
  readonly otherNode: MachineName
  readonly stack: 'shop' | 'blog'
  /** A service of `stack`. */
  readonly service: string
  /** A word that no other action of the run has. */
  readonly unique: string
  /** `--detach`, or nothing. */
  readonly detach: string
}

type ActionStep = (operator: SoakOperator, draw: ActionDraw) => Promise<unknown>

export interface SoakAction {
  readonly run: ActionStep
  readonly inverse?: ActionStep
  /** How often it is drawn. Default: 1. */
  readonly weight?: number
  /** A round has at most one action of a group, so that the tasks always have nodes to run on. */
  readonly group?: string
  /** The services and nodes whose requests may fail. */
  readonly interrupts?: (draw: ActionDraw) => readonly string[]
  readonly restartsProcesses?: true
  readonly changesRoles?: true
  /** Its round has no other action, because it would undo or block that action. */
  readonly isAlone?: true
  /** The fault that the action causes itself. Its round has no other fault. */
  readonly ownFault?: string
}

const anyHome = { 'home shop_data': null, 'home blog_data': null }

type ServiceValues = Partial<Record<'version' | 'replicas' | 'state' | 'secret', string | null>>

/** Returns the intents for services. `blog` rolls back if a fault ends a task, so its values can be any. */
const intentsOf = (services: readonly string[], values: ServiceValues) =>
  Object.fromEntries(
    services.flatMap((service) =>
      Object.entries(values).map(
        ([key, value]) => [`${key} ${service}`, service.startsWith('blog') ? null : value] as const,
      ),
    ),
  )

const versionOf = (service: string, version: string) => intentsOf([service], { version })

const setStackState =
  (verb: string, state: string): ActionStep =>
  (operator, { stack, detach }) =>
    operator.run(`stack ${verb} ${detach} ${stack}`, {
      sets: intentsOf(servicesOf(stack), { state }),
    })

const setDatabaseState =
  (verb: string, state: string): ActionStep =>
  (operator, { stack, detach }) =>
    operator.run(`service ${verb} ${detach} ${stack}_db`, {
      sets: intentsOf([`${stack}_db`], { state }),
    })

const setAvailability =
  (value: string): ActionStep =>
  (operator, { node, detach }) =>
    operator.run(`node update ${detach} --availability ${value} ${node}`, {
      sets: { [`availability ${node}`]: value, ...anyHome },
    })

const setRole = (operator: SoakOperator, node: MachineName, isManager: boolean) =>
  operator.run(`node ${isManager ? 'promote' : 'demote'} ${node}`, {
    sets: { [`role ${node}`]: isManager ? 'manager' : 'worker' },
  })

const scaleTo =
  (replicas: number): ActionStep =>
  (operator, { stack, detach }) =>
    operator.run(`service scale ${detach} ${stack}_web=${replicas}`, {
      sets: intentsOf([`${stack}_web`], { replicas: String(replicas) }),
    })

const anyValues = { version: null, replicas: null, state: null, secret: null }

const rollBackStack: ActionStep = (operator, { stack, detach }) =>
  operator.run(`stack rollback --yes ${detach} ${stack}`, {
    sets: intentsOf(servicesOf(stack), anyValues),
  })

const rollBack: ActionStep = (operator, { service, detach }) =>
  operator.run(`service rollback ${detach} ${service}`, {
    sets: intentsOf([service], anyValues),
  })

const moveVolume: ActionStep = (operator, { stack, node, detach }) =>
  operator.run(`volume move ${detach} ${stack}_data ${node}`, {
    sets: { [`home ${stack}_data`]: node },
  })

/** Returns the home of the drawn stack's volume, or the empty string if no manager answers. */
async function findHome(operator: SoakOperator, { stack }: ActionDraw): Promise<string> {
  const { out } = await operator.output(`volume inspect --format {{.Home}} ${stack}_data`)
  return out.trim()
}

const deployPreview: ActionStep = (operator, { unique, detach }) =>
  operator.run(`${operator.deployCommand('preview', unique)} ${detach}`, {
    sets: versionOf('preview_db', unique),
  })

const removePreview: ActionStep = (operator, { detach }) =>
  operator.run(`stack rm ${detach} preview`, { sets: versionOf('preview_db', '') })

/** A step that runs meshctl commands in order. */
const commands =
  (linesOf: (draw: ActionDraw) => string | string[]): ActionStep =>
  async (operator, draw) => {
    for (const line of [linesOf(draw)].flat()) await operator.run(line)
  }

/** n1 holds the backups and n2 the Compose project, so only the others leave. */
const leaverOf = ({ node }: ActionDraw): MachineName => (node <= 'n2' ? 'n3' : node)

const withPowerCut = { isAlone: true, restartsProcesses: true, ownFault: 'cut the power' } as const

/** These actions end with a rollback, so the `stack rollback` of their inverse must change nothing. */
const onNews = {
  weight: 2,
  group: 'news',
  inverse: (operator, { detach }) => undoLastDeploy(operator, detach),
} satisfies Partial<SoakAction>

const brokenDiary = (defect: Parameters<typeof brokenVersion>[0]): SoakAction => ({
  group: 'diary',
  run: (operator, { unique }) => deployBrokenDiary(operator, brokenVersion(defect, unique)),
})

export const actions: Readonly<Record<string, SoakAction>> = {
  'deploy a stack': {
    weight: 2,
    run: (operator, { stack, unique, detach }) =>
      operator.run(`${operator.deployCommand(stack, unique)} ${detach}`, {
        sets: {
          ...intentsOf(servicesOf(stack), {
            version: unique,
            secret: `${stack}-${unique}`,
            state: null,
          }),
          ...intentsOf([`${stack}_web`], { replicas: '2' }),
        },
      }),
    inverse: rollBackStack,
  },
  'deploy a release and roll it back': {
    ...onNews,
    async run(operator, { unique, detach }) {
      await operator.insist(operator.deployCommand('news', unique))
      await undoLastDeploy(operator, detach)
    },
  },
  'deploy a release that answers 500': {
    ...onNews,
    run: (operator, { unique }) => deployBroken(operator, brokenVersion('500', unique)),
  },
  'deploy two broken releases in a row': {
    ...onNews,
    async run(operator, { unique }) {
      await operator.run(`${operator.deployCommand('news', brokenVersion('500', unique))} --detach`)
      await deployBroken(operator, brokenVersion('crash', unique))
    },
  },
  'deploy a release that damages its data': brokenDiary('damage'),
  'deploy a release with data that crashes': brokenDiary('crash'),
  'deploy a release with data that answers 500': brokenDiary('500'),
  'deploy a release whose job fails': {
    group: 'diary',
    async run(operator, { unique }) {
      await deployBrokenDiary(operator, brokenVersion('job', unique))
      // The job has its earlier spec again, but its last run stays failed until the operator runs it.
      await operator.insist('service update --env-add VERSION=0 diary_migrate')
    },
  },
  'deploy a release and roll it back with its data': {
    weight: 2,
    group: 'diary',
    run: (operator, { unique }) => deployAndReturnData(operator, unique),
  },
  'add a stack': { weight: 2, group: 'preview', run: deployPreview, inverse: removePreview },
  'remove a stack and deploy it again': {
    group: 'blog',
    interrupts: () => servicesOf('blog'),
    async run(operator, { unique, detach }) {
      await operator.run(`stack rm ${detach} blog`)
      await operator.insist(`${operator.deployCommand('blog', unique)} --detach`)
    },
  },
  'stop a stack': {
    interrupts: ({ stack }) => servicesOf(stack),
    run: setStackState('stop', 'stopped'),
    inverse: setStackState('start', 'started'),
  },
  'stop a database': {
    interrupts: ({ stack }) => [`${stack}_db`],
    run: setDatabaseState('stop', 'stopped'),
    inverse: setDatabaseState('start', 'started'),
  },
  'update a service': {
    weight: 3,
    run: (operator, { service, unique, detach }) =>
      operator.run(`service update ${detach} --env-add VERSION=${unique} ${service}`, {
        sets: versionOf(service, unique),
      }),
    inverse: rollBack,
  },
  'restart a service': {
    run: commands(({ service, detach }) => `service restart ${detach} ${service}`),
  },
  'promote a canary': {
    run: commands(({ unique, detach }) => [
      `service update --detach --env-add VERSION=${unique} blog_api`,
      `service promote --full ${detach} blog_api`,
    ]),
    inverse: (operator, draw) => rollBack(operator, { ...draw, service: 'blog_api' }),
  },
  'scale a service': { weight: 2, run: scaleTo(4), inverse: scaleTo(2) },
  'rebalance the tasks': { run: commands(({ detach }) => `service rebalance ${detach}`) },
  'publish a port': {
    run: commands(({ detach }) => `service update ${detach} --publish-add 8081:81 shop_web`),
    inverse: commands(({ detach }) => `service update ${detach} --publish-rm 81 shop_web`),
  },
  'attach a network': {
    run: commands(
      ({ service, detach }) => `service update ${detach} --network-add spare ${service}`,
    ),
    inverse: commands((it) => `service update ${it.detach} --network-rm spare ${it.service}`),
  },
  'isolate a network': {
    run: (operator) =>
      operator.run('network isolate --accept calls:proxy proxy', { sets: { 'network proxy': '' } }),
    inverse: (operator) =>
      operator.run('network isolate --off proxy', { sets: { 'network proxy': 'open' } }),
  },
  'rotate a secret': {
    run: (operator, { stack, unique, detach }) =>
      operator.run(`secret rotate ${detach} ${stack}_key -`, {
        input: `${stack}-${unique}\n`,
        sets: intentsOf(servicesOf(stack), { secret: `${stack}-${unique}` }),
      }),
  },
  'create a config': {
    run: (operator, { unique }) =>
      operator.run(`config create ${unique} -`, {
        input: unique,
        sets: { [`config ${unique}`]: 'exists' },
      }),
    inverse: (operator, { unique }) =>
      operator.run(`config rm ${unique}`, { sets: { [`config ${unique}`]: '' } }),
  },
  'run a job': { run: commands(({ detach }) => `service run ${detach} job`) },
  'run a one-off container': {
    run: commands(({ service, stack }) => [`run ${service} true`, `run ${stack}_db true`]),
  },
  'copy a file out and in': {
    async run(operator, { service, unique }) {
      const file = join(operator.cluster.dir, unique)
      if (await operator.run(`cp ${service}:/etc/hosts ${file}`)) {
        await operator.run(`cp ${file} ${service}:/${unique}`)
      }
    },
  },
  'push an image': { run: commands(() => `image push ${pushedImage}`) },

  'move a volume': {
    weight: 4,
    // Without the wait, success means that the move was accepted. It must then outlast the faults.
    async run(operator, draw) {
      const node = (await findHome(operator, draw)) === draw.node ? draw.otherNode : draw.node
      await moveVolume(operator, { ...draw, node, detach: '--detach' })
    },
    async inverse(operator, draw) {
      // A move to the present home cancels the copy.
      const home = await findHome(operator, draw)
      const node = home in roles ? (home as MachineName) : draw.otherNode
      await moveVolume(operator, { ...draw, node })
    },
  },
  'back up a volume': {
    run: commands(({ stack, detach }) => `backup run ${detach} ${stack}_data`),
  },
  'verify a backup': {
    run: commands(({ stack, detach }) => `backup verify ${detach} ${stack}_data`),
  },
  'restore a backup': { group: 'restore', run: restoreBlog },
  'fail over a volume': {
    ...withPowerCut,
    run: (operator, draw) => failOver(operator, leaverOf(draw)),
  },

  'drain a node': {
    weight: 3,
    group: 'availability',
    run: setAvailability('drain'),
    inverse: setAvailability('active'),
  },
  'pause a node': {
    group: 'availability',
    // A task whose volume is on a paused node may wait for it, so the pause always ends.
    async run(operator, draw) {
      await setAvailability('pause')(operator, draw)
      await operator.run(`service restart --detach ${draw.service}`)
      const resume = async () => (await setAvailability('active')(operator, draw)) === true
      await operator.insist(`activate ${draw.node}`, resume)
    },
  },
  'change the role of a node': {
    weight: 3,
    group: 'role',
    changesRoles: true,
    run: (operator, { node }) => setRole(operator, node, roles[node] !== 'manager'),
    inverse: (operator, { node }) => setRole(operator, node, roles[node] === 'manager'),
  },
  'leave and join again': {
    group: 'availability',
    restartsProcesses: true,
    changesRoles: true,
    interrupts: (draw) => [leaverOf(draw)],
    run: (operator, draw) => rejoin(operator, leaverOf(draw)),
  },
  'rotate the CA': { run: commands(({ detach }) => `swarm ca --rotate --quiet ${detach}`) },
  'rotate a join token': { run: commands(() => 'swarm join-token --rotate --quiet worker') },
  'add and remove a user': {
    async run(operator, { unique }) {
      await operator.run(
        `user add ${unique} --role reader -o ${join(operator.cluster.dir, unique)}`,
      )
      await operator.run(`user rm ${unique}`)
    },
  },
  'save a snapshot': {
    run: (operator, { unique }) =>
      operator.run(`cluster snapshot save ${join(operator.cluster.dir, unique)}`),
  },
  'restore a snapshot': {
    isAlone: true,
    run: (operator, { unique }) => returnToSnapshot(operator, unique),
  },
  'reboot a manager under autolock': {
    ...withPowerCut,
    run: (operator, { node, otherNode }) =>
      rebootLocked(operator, roles[node] === 'manager' ? node : otherNode),
  },

  'change the edge': {
    run: commands(() => 'edge update --entrypoint-add extra=8443 --limit body-timeout=2h'),
    inverse: commands(() => 'edge update --entrypoint-rm extra --limit body-timeout='),
  },
  'take a node out of the edge and back': {
    group: 'edge',
    interrupts: ({ node }) => [node],
    async run(operator, { node }) {
      await operator.run(`edge update --constraint node.hostname!=${node}`)
      await operator.insist('edge update --constraint none')
    },
  },
  'move the floating address': {
    run: commands(({ node }) => `address move ${floatingAddress} ${node}`),
    inverse: commands(({ otherNode }) => `address move ${floatingAddress} ${otherNode}`),
  },
  'recreate the Compose project': {
    group: 'compose',
    interrupts: () => ['wiki_web', 'wiki_admin'],
    async run(operator, { detach }) {
      await operator.compose(detach === '' ? 'down' : 'stop')
      if (await operator.compose('up --detach')) return

      // An engine that was killed during a container's start may never start that container again.
      // See `test/findings/docker-crash-during-start-blocks-container.sh`.
      const recreate = 'up --detach --force-recreate'
      await operator.insist('docker compose up', () => operator.compose(recreate))
    },
  },
  'look around': {
    run: commands(({ service }) => [
      `service logs --tail 5 ${service}`,
      `exec ${service} true`,
      ...['access', 'route ls', 'network calls', 'ingress ls', 'audit'],
    ]),
  },
}

/** Backs up a volume and restores it. Only a restore that may have taken place excuses lost writes. */
async function restoreBlog(operator: SoakOperator): Promise<void> {
  const startMs = Date.now()
  if (!(await operator.run('backup run blog_data'))) return

  const { code, err } = await operator.output('volume restore --yes blog_data', { sets: anyHome })
  if (code === exitCodes.conflict || err.includes('its data is unchanged')) return

  // The restore goes on after a command that has lost its daemon.
  await operator.insist('the end of the restore', async () => {
    const listed = await operator.output('volume inspect blog_data')
    return (
      listed.code === 0 && (JSON.parse(listed.out) as VolumeReport[]).every((it) => !it.Transfer)
    )
  })
  operator.history.restores.push({ service: 'blog_db', startMs, endMs: Date.now() })
}

/** Removes a node in the steps of `docs/operate/cluster.md`, and joins its machine again. */
async function rejoin(operator: SoakOperator, node: MachineName): Promise<void> {
  let id = ''
  await operator.insist(`info on ${node}`, async () => {
    id = (await operator.membership(node))?.NodeID ?? ''
    return id !== ''
  })
  const sets = { ...anyHome, [`role ${node}`]: null }
  if (!(await operator.run(`node update --availability drain ${id}`, { sets }))) return

  await operator.insist(`swarm leave on ${node}`, async () => {
    if ((await operator.membership(node))?.LocalNodeState === 'inactive') return true
    return (await operator.run(`node demote ${id}`)) && operator.run('swarm leave', { on: node })
  })
  await operator.insist(`node rm ${node}`, async () => {
    await operator.run(`node demote ${id}`)
    const { code } = await operator.output(`node rm --force ${id}`)
    return code === 0 || code === exitCodes.notFound
  })
  await operator.join(node)

  // The new node has nothing that other actions have set for the former node.
  operator.expect(sets)
}

/** Creates the cluster, and deploys all that runs at the start of a round. */
export async function setUp(operator: SoakOperator): Promise<void> {
  await operator.insist('swarm init')
  await Promise.all((['n2', 'n3', 'n4'] as const).map((node) => operator.join(node)))
  await operator.insist('docker compose up', () => operator.compose('up --detach'))
  const steps = [
    'swarm update --task-history-limit 2',
    `edge update --containers-add ${projectMachine}`,
    'edge enable',
    'network create --driver overlay proxy',
    'network create --driver overlay spare',
    `address add ${floatingAddress}`,
    `image push ${pushedImage}`,
    `service create --detach --no-resolve-image --name job --mode replicated-job ${image} true`,
    `service create --no-resolve-image --name witness --mode global --network proxy -e SERVICE=witness -l ${witnessLabel} ${image}`,
    `service create --detach --no-resolve-image --name ${hostPortService} --mode global -p mode=host,published=${hostPort},target=80 ${image}`,
    `${operator.deployCommand('shop', '0')} --detach`,
    operator.deployCommand('blog', '0'),
    `${operator.deployCommand('diary', '0')} --detach`,
    operator.deployCommand('news', '0'),
    'backup target add local node:n1',
  ]
  for (const step of steps) await operator.insist(step)
}
