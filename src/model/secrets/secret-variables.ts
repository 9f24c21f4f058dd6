// Variables that read a secret, as in `DB_PASSWORD={{secret "db-password"}}`. The spec holds only the template.
import type { ContainerSettings, ContainerSpec, SecretReference } from '../container-spec.ts'
import { sampleSecret, validateTemplate, validateTemplates } from '../container-template.ts'
import { TemplateError } from '../formats/go-template.ts'
import { targetPath } from './data-reference.ts'

type SecretUser = Pick<ContainerSettings, 'Secrets'>

/** Whether the value of a variable is a valid template that calls `secret`. */
export const readsSecret = (value: string): boolean =>
  value.includes('secret') &&
  validateTemplate(value) !== null &&
  validateTemplates({ Env: [`=${value}`] }) === null

/** Whether a value is meant to read a secret, even if it is misspelled, as in `{{secrets "pw"}}`. */
export const meansSecret = (value: string): boolean =>
  readsSecret(value) || /\{\{[-\s]*(?:secret\s|secrets\s+["`])/i.test(value)

/** Finds the secret that a template names. As in a config's template, the name is that of its target. */
export const findSecret = (
  { Secrets = [] }: SecretUser,
  target: string,
): SecretReference | undefined =>
  Secrets.find(({ File }) => targetPath('secret', File.Name) === targetPath('secret', target))

/** Returns a stand-in for the function `secret` that refuses a secret which the service does not list. */
export const checkedSecretOf = (spec: SecretUser): typeof sampleSecret => ({
  arity: 1,
  call: (target) => {
    if (typeof target !== 'string' || findSecret(spec, target)) return sampleSecret.call(target)
    const targets = spec.Secrets?.map(({ File }) => File.Name).join(', ') || 'none'
    throw new TemplateError(
      `secret ${target}`,
      `is not among the targets of the service's secrets: ${targets}`,
    )
  },
})

/** Finds a listed secret whose template stands in a command. The program would take that text for the password. */
export function findSecretInCommand(spec: ContainerSpec): string | undefined {
  const { Command = [], Args = [], Healthcheck } = spec
  const words = [...Command, ...Args, ...(Healthcheck?.Test ?? [])]
  return words
    .flatMap((word) =>
      Array.from(word.matchAll(/\{\{ *secret +"([^"]+)" *\}\}/g), ([, it = '']) => it),
    )
    .find((target) => findSecret(spec, target) !== undefined)
}
