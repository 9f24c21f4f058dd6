// The people who work on one stack.
import { unreachable } from '#mesh/base/assert.ts'
import { deleteChange } from '#model/catalog-object.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { noteChangeByHand } from '#model/releases/by-hand.ts'
import { isGoingOn, releasesOf } from '#model/releases/release.ts'
import { servicesInStack, withReplicas, withStopped, type ServiceView } from '#model/service.ts'
import { restartService, rollBackService, updateService } from '#test/support/api-writes.ts'
import type { ControlWorld } from '../control/world.ts'
import type { ReleaseChecker } from './checker.ts'
import { Command } from './commands.ts'
import { FileGenerator, loadStack, type StackFiles } from './stack-files.ts'

/** Repeated entries are more likely. */
const actions = [
  'deploy',
  'deploy',
  'deploy',
  'deploy',
  'deploy a bad version',
  'deploy a bad version',
  'deploy a bad version',
  'deploy twice',
  'repeat',
  'roll back',
  'roll back',
  'roll back to',
  'rotate',
  'by hand',
  'by hand',
  'by hand',
] as const

const changesByHand = [
  'scale',
  'scale',
  'stop or start',
  'restart',
  'update',
  'service rollback',
  'service rm',
] as const

/** How many commands end after one of their first writes, if they make more. */
const interruptedPercent = 25

/** Longest wait of a patient operator for the end of a release. */
const maxPatienceMs = 60_000

/** Runs a random command every few seconds. Half of the time it first waits for the end of the release. */
export class StackOperator {
  readonly stack: string
  readonly #world: ControlWorld
  readonly #checker: ReleaseChecker
  readonly #generator: FileGenerator
  #last: { readonly files: StackFiles; readonly prunes: boolean }
  #hasDeployedLarge = false
  #isStopped = false
  #commands = 0

  constructor(world: ControlWorld, checker: ReleaseChecker, stack: string, firstPort: number) {
    this.stack = stack
    this.#world = world
    this.#checker = checker
    this.#generator = new FileGenerator(stack, firstPort, world.random)
    this.#last = { files: this.#generator.files, prunes: false }
  }

  start(): void {
    this.#deploy(this.#generator.files)
    this.#scheduleNext()
  }

  stop(): void {
    this.#isStopped = true
  }

  /** Deploys files that work with `--prune`, and is not interrupted. */
  repair(): void {
    this.#deploy(this.#generator.files, true)
  }

  #scheduleNext(): void {
    const { clock, random, log, nowMs } = this.#world
    const patientUntilMs = nowMs + random.below(2) * maxPatienceMs
    const tryToAct = (): void => {
      if (this.#isStopped) return
      const isWaiting = this.#world.nowMs < patientUntilMs
      if (isWaiting && releasesOf(log.catalog, this.stack).some(isGoingOn)) {
        return void clock.after(1000, tryToAct)
      }
      this.#act()
      this.#scheduleNext()
    }
    clock.after(500 + random.below(8000), tryToAct)
  }

  #act(): void {
    const { eventCounts, random, log } = this.#world
    const { stack } = this
    const action = this.#world.pick(actions)
    eventCounts.count(`operator: ${action}`)
    switch (action) {
      case 'deploy':
        return this.#deploy(this.#nextFiles())
      case 'deploy a bad version':
        return this.#deploy(this.#generator.broken())
      case 'deploy twice':
        this.#deploy(this.#generator.edit())
        return void this.#world.clock.after(1 + random.below(500), () =>
          this.#deploy(this.#generator.edit()),
        )
      case 'repeat':
        return this.#deploy(this.#last.files, this.#last.prunes)
      case 'roll back':
        return this.#run((command) => command.rollBack(stack, {}))
      case 'roll back to': {
        const numbers = releasesOf(log.catalog, stack).map(({ Number }) => Number)
        const To = this.#world.pick([1, ...numbers])
        return this.#run((command) => command.rollBack(stack, { To }))
      }
      case 'rotate':
        return this.#run((command) => command.rotate(stack, `rotated ${this.#commands}`))
      case 'by hand': {
        const services = servicesInStack(log.catalog, stack)
        if (services.length > 0) this.#changeByHand(this.#world.pick(services))
        return
      }
      default:
        return unreachable(action)
    }
  }

  /** Large files are costly to simulate, so a stack gets them at most once. */
  #nextFiles(): StackFiles {
    if (this.#hasDeployedLarge || this.#world.random.below(6) > 0) return this.#generator.edit()
    this.#hasDeployedLarge = true
    this.#world.eventCounts.count('operator: deploy large files')
    return this.#generator.large()
  }

  #deploy(files: StackFiles, prunes = this.#world.random.below(4) > 0): void {
    const { random } = this.#world
    this.#last = { files, prunes }
    const buildMs = random.below(2000)
    // Only large files can be interrupted within their release, and they are rare.
    const isLarge = files.services.some(({ role }) => role === 'bulk')
    const deploy = (command: Command) => command.deploy(loadStack(files), prunes, buildMs)
    this.#run(deploy, isLarge ? 60 : interruptedPercent)
  }

  #changeByHand({ name, body, mesh }: ServiceView): void {
    const { eventCounts, random } = this.#world
    const kind = this.#world.pick(changesByHand)
    const change = (...[part, changesOf]: Tail<Parameters<Command['change']>>): void => {
      eventCounts.count(`by hand: ${kind}`)
      this.#run((command) => command.change(name, part, changesOf))
    }
    const update = (
      part: Parameters<Command['change']>[1],
      edit: (spec: ServiceSpec) => ServiceSpec,
    ): void =>
      change(part, (state, service) => updateService(state, service, edit(service.body.Spec)))

    // A second replica of the database would be a second writer.
    const mayScale = body.JobStatus === undefined && /_(?:site|worker)/.test(name)
    const count = 1 + random.below(4)
    switch (kind) {
      case 'scale':
        return mayScale
          ? update('replicas', (spec) => withReplicas(spec, count) ?? spec)
          : undefined
      case 'stop or start':
        return update('isStopped', (spec) => withStopped(spec, !mesh.isStopped))
      case 'restart':
        return change('none', (state, { id }) => restartService(state, id))
      case 'update':
        return update('all', (spec) => withHotfix(spec, this.#commands))
      case 'service rollback':
        return change('all', (state, { id }) => rollBackService(state, id))
      case 'service rm':
        return change('all', ({ view }, service) => [
          deleteChange('service', service.id, null),
          ...noteChangeByHand(view.catalog, service, null),
        ])
      default:
        return unreachable(kind)
    }
  }

  #run(act: (command: Command) => Promise<void>, percent = interruptedPercent): void {
    const { random } = this.#world
    const isInterrupted = !this.#isStopped && random.below(100) < percent
    const maxWrites = isInterrupted ? 1 + random.below(3) : Infinity
    const name = `operator ${this.stack} ${this.#commands++}`
    void new Command(this.#world, this.#checker, name, maxWrites).run(act)
  }
}

type Tail<List> = List extends readonly [unknown, ...infer Rest] ? Rest : never

function withHotfix({ TaskTemplate, ...spec }: ServiceSpec, serial: number): ServiceSpec {
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Args: [`hotfix ${serial}`] }
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } }
}
