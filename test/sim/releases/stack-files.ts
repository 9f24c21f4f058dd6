// Generates the Compose files of a stack, and the edits from one version of them to the next.
import { loadProject } from '#clients/compose/load.ts'
import { toStack, type Stack, type StackService } from '#clients/compose/stack/stack.ts'
import { Diagnostics } from '#clients/compose/syntax/diagnostics.ts'
import { unreachable } from '#mesh/base/assert.ts'
import type { Random } from '#mesh/base/random.ts'

type Role = 'db' | 'migrate' | 'site' | 'worker' | 'cron' | 'bulk'

interface GeneratedService {
  readonly key: string
  readonly role: Role
  /** Its prefix selects the behaviour; see `FaultyEngine`. */
  readonly image: string
  readonly replicas: number
  readonly route?: string
  readonly port?: number
  readonly schedule?: string
}

/** One version of a stack's files. */
export interface StackFiles {
  readonly stack: string
  readonly services: readonly GeneratedService[]
  /** The content of the secret `key`. */
  readonly secret: string
  /** Whether the database has a volume. */
  readonly hasData: boolean
}

const edits = [
  'images',
  'images',
  'images',
  'add',
  'add',
  'drop',
  'rename',
  'route',
  'port',
  'pass port',
  'schedule',
  'replicas',
  'secret',
  'secret',
] as const

/** Three new services with this much environment need more than one transaction. */
const bulkEnv = Array.from({ length: 12 }, (_, at) => `V${at}=${'x'.repeat(30_000)}`)
const maxServices = 7

const isJobRole = (role: Role): boolean => role === 'migrate' || role === 'cron'

/** Writes the files of one stack. No two versions share a new name, image, route or port. */
export class FileGenerator {
  readonly #random: Random
  readonly #firstPort: number
  #serial = 0
  /** The latest files that work. */
  files: StackFiles

  constructor(stack: string, firstPort: number, random: Random) {
    this.#random = random
    this.#firstPort = firstPort
    this.files = { stack, services: [], secret: 'first', hasData: random.below(2) === 0 }

    const others = (['db', 'migrate', 'worker', 'cron'] as const).filter(() => random.below(4) > 0)
    const services = [...others, 'site' as const].map((role) => this.#create(role))
    this.files = { ...this.files, services }
  }

  /** Makes a few edits that work. */
  edit(): StackFiles {
    for (let left = this.#random.below(3); left >= 0; left--) {
      this.files = { ...this.files, ...this.#apply(this.#pick(edits)) }
    }
    return this.files
  }

  /** Returns edited files in which one service cannot work. Half of the time, later files lack those edits too. */
  broken(): StackFiles {
    const former = this.files
    const files = this.edit()
    if (this.#random.below(2) === 0) this.files = former

    const victim = this.#pick(files.services)
    const image = `${this.#pick(['crash', 'crash', 'missing'])}-${++this.#serial}`
    return {
      ...files,
      services: files.services.map((it) => (it === victim ? { ...it, image } : it)),
    }
  }

  /** Returns edited files with services that are too large for one transaction. */
  large(): StackFiles {
    const files = this.edit()
    const bulk = [1, 2, 3].map(() => ({ ...this.#create('bulk'), replicas: 0 }))
    return { ...files, services: [...files.services, ...bulk] }
  }

  #apply(edit: (typeof edits)[number]): Partial<StackFiles> {
    const { services } = this.files
    const one = this.#pick(services)
    const site = this.#pick(services.filter(({ role }) => role === 'site'))
    const change = (
      isChanged: (it: GeneratedService) => boolean,
      fieldsOf: (it: GeneratedService) => Partial<GeneratedService>,
    ) => ({ services: services.map((it) => (isChanged(it) ? { ...it, ...fieldsOf(it) } : it)) })

    switch (edit) {
      case 'images':
        return change(
          (it) => it === one || this.#random.below(2) === 0,
          ({ role }) => ({ image: this.#image(role) }),
        )
      case 'add': {
        const role = this.#pick(['site', 'site', 'worker', 'cron', 'migrate'] as const)
        return services.length < maxServices ? { services: [...services, this.#create(role)] } : {}
      }
      case 'drop':
        return { services: services.filter((it) => it !== one || it === site) }
      case 'rename':
        return change(
          (it) => it === one,
          ({ role }) => ({ key: `${role}${++this.#serial}` }),
        )
      case 'route':
        return change(
          (it) => it === site,
          () => ({ route: this.#route() }),
        )
      case 'port':
        return change(
          (it) => it === site,
          () => ({ port: this.#firstPort + ++this.#serial }),
        )
      case 'pass port': {
        if (one.role !== 'site' || site.port === undefined || one === site) return {}
        const { port, ...giver } = site
        return {
          services: services.map((it) => (it === site ? giver : it === one ? { ...it, port } : it)),
        }
      }
      case 'schedule':
        return change(
          ({ role }) => role === 'cron',
          () => ({ schedule: this.#schedule() }),
        )
      case 'replicas':
        return change(
          (it) => it === site,
          () => ({ replicas: 1 + this.#random.below(3) }),
        )
      case 'secret':
        return { secret: `deployed ${++this.#serial}` }
      default:
        return unreachable(edit)
    }
  }

  #create(role: Role): GeneratedService {
    const hasPort = role === 'site' && this.#random.below(3) > 0
    return {
      key: `${role}${++this.#serial}`,
      role,
      image: this.#image(role),
      replicas: role === 'site' ? 1 + this.#random.below(2) : 1,
      ...(role === 'site' && { route: this.#route() }),
      ...(hasPort && { port: this.#firstPort + ++this.#serial }),
      ...(role === 'cron' && { schedule: this.#schedule() }),
    }
  }

  #image(role: Role): string {
    const behaviour = isJobRole(role) ? 'once' : this.#random.below(12) === 0 ? 'slow' : 'good'
    return `${behaviour}-${++this.#serial}`
  }

  #route(): string {
    return `${this.files.stack}.test/p${++this.#serial}:80`
  }

  #schedule(): string {
    return `*/${1 + this.#random.below(5)} * * * *`
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#random.below(items.length)] as T
  }
}

/** By role: the roles that it waits for, with the condition. */
const awaitedRoles: Readonly<Record<Role, Partial<Record<Role, string>>>> = {
  db: {},
  migrate: { db: 'service_healthy' },
  site: { db: 'service_started', migrate: 'service_completed_successfully' },
  worker: { migrate: 'service_completed_successfully', site: 'service_started' },
  cron: { db: 'service_started' },
  bulk: {},
}

function composeServiceOf(service: GeneratedService, { services, hasData }: StackFiles): object {
  const { role, image, replicas, route, port, schedule } = service
  const dependencies = services.flatMap((other) => {
    const condition = awaitedRoles[role][other.role]
    return condition === undefined ? [] : [[other.key, { condition }]]
  })
  const labels = { 'mesh.reschedule': '2s', 'mesh.route': route, 'mesh.job.schedule': schedule }
  const mode = isJobRole(role)
    ? { mode: 'replicated-job', restart_policy: { condition: 'none' } }
    : { replicas, update_config: { monitor: '4s' } }

  return {
    image,
    depends_on: Object.fromEntries(dependencies),
    secrets: role === 'db' || role === 'bulk' ? [] : ['key'],
    ports: port === undefined ? [] : [`${port}:80`],
    volumes: role === 'db' && hasData ? ['data:/data'] : [],
    deploy: { ...mode, labels },
  }
}

/** Loads the files as `meshctl` does. */
export function loadStack(files: StackFiles): Stack {
  const text = JSON.stringify({
    services: Object.fromEntries(files.services.map((it) => [it.key, composeServiceOf(it, files)])),
    secrets: { key: { file: 'key' } },
    volumes: { data: {} },
  })
  const readFile = (path: string): Buffer | string =>
    path === '/p/compose.yaml'
      ? Buffer.from(text)
      : path === '/p/key'
        ? Buffer.from(files.secret)
        : 'no such file'

  const diagnostics = new Diagnostics()
  const options = { files: ['/p/compose.yaml'], workingDirectory: '/p', env: {}, name: files.stack }
  const project = loadProject({ ...options, readFile }, diagnostics)
  const stack = project && toStack({ project, diagnostics, readFile })
  if (stack === null) throw new Error(diagnostics.errors.map(({ message }) => message).join('\n'))
  return { ...stack, services: stack.services.map(withBulk) }
}

/** Adds the large environment after the load, because the parser would take most of a run's time. */
function withBulk(service: StackService): StackService {
  const { Name, TaskTemplate } = service.spec
  if (!Name.includes('_bulk')) return service
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Env: bulkEnv }
  return { ...service, spec: { ...service.spec, TaskTemplate: { ...TaskTemplate, ContainerSpec } } }
}
