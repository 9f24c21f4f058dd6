// Specs that Swarm accepts, but whose tasks will hardly run.
import { isKnownKey, parseConstraint } from '#model/cluster/constraint.ts'
import type { ContainerSpec } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'

/** Returns a warning for each likely mistake. A warning quotes no command and no value of a variable. */
export function findLikelyMistakes({ TaskTemplate }: ServiceSpec): string[] {
  const { ContainerSpec: container, Placement } = TaskTemplate
  return [
    ...(Placement?.Constraints ?? []).flatMap(checkConstraint),
    ...checkHealthCommand(container),
    ...checkSecretPaths(container),
  ]
}

function checkConstraint(text: string): string[] {
  const constraint = parseConstraint(text)
  if (constraint === null) return []
  const { key, value } = constraint
  if (!isKnownKey(key)) {
    return [
      `no node meets the constraint ${text}; use node.hostname, node.role or node.labels.NAME`,
    ]
  }
  const isUnknownRole = /^node\.role$/i.test(key) && !/^(?:manager|worker)$/i.test(value)
  return isUnknownRole ? [`the constraint ${text} names no role; use manager or worker`] : []
}

function checkHealthCommand({ Healthcheck }: ContainerSpec): string[] {
  const [form, program = ''] = Healthcheck?.Test ?? []
  if (form !== 'CMD' || !program.includes(' ')) return []
  return [
    "the name of the health check's program has a space; give CMD one item for each argument, or use CMD-SHELL",
  ]
}

/** Finds the variables that point to a file in `/run/secrets` which nothing provides. */
function checkSecretPaths({
  Env = [],
  Secrets = [],
  Configs = [],
  Mounts = [],
}: ContainerSpec): string[] {
  const files = [...Secrets, ...Configs].map(({ File }) => File?.Name.split('/').at(-1))
  if (Mounts.some(({ Target }) => /^(?:\/var)?\/run(?:\/secrets\b|\/?$)/.test(Target))) return []

  return Env.flatMap((entry) => {
    const [, variable, name] = /^(\w+_FILE)=\/run\/secrets\/([\w.-]+)$/.exec(entry) ?? []
    if (name === undefined || files.includes(name)) return []
    return `${variable} names a secret that the service does not get; list the secret under the service's secrets, or use --secret`
  })
}
