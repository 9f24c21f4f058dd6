import { stdSerializers } from 'pino'
import type { LogFields } from '#mesh/base/log.ts'

const censor = '[Redacted]'
/**
 * Deepest nesting of log fields that is copied. The limit also ends the recursion on a cyclic
 * object.
 */
const maxDepth = 8

/**
 * Matches the names of log fields that hold secrets. Names are matched in lower case and without
 * `-` and `_`.
 */
const secretName =
  /token|secret|passw|passphrase|credential|authorization|cookie|auth(?:config)?$|^env$|.keys?(?:pem|ring)?$|^key(?:pem|ring)$/
const harmlessName = /(?:public|record|label)keys?$|(?:secret|token)(?:id|name)s?$/
/**
 * Matches the secrets that are recognised in any text: join tokens, unlock keys and PEM private
 * keys.
 */
const secretText = /SWM(?:TKN|KEY)-1-[\w+/=-]+|-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*/g

/**
 * Copies `fields` without secrets, at any depth. Errors become plain objects. Binary data is
 * always removed, because keys are held as bytes. A field named just `key` is kept: it is the name
 * of a record or a label.
 */
export const redact = (fields: LogFields): LogFields => redactFields(fields, 0)

function redactFields(fields: object, depth: number): LogFields {
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]: [string, unknown]) => [
      name,
      isSecretName(name) && value !== undefined ? censor : redactValue(value, depth + 1),
    ]),
  )
}

function isSecretName(name: string): boolean {
  const plain = name.toLowerCase().replace(/[-_]/g, '')
  return secretName.test(plain) && !harmlessName.test(plain)
}

function redactValue(value: unknown, depth: number): unknown {
  if (typeof value === 'string') return value.replace(secretText, censor)
  if (typeof value !== 'object' || value === null || value instanceof Date) return value
  if (ArrayBuffer.isView(value) || depth > maxDepth) return censor
  if (Array.isArray(value)) return value.map((item) => redactValue(item, depth + 1))
  return redactFields(value instanceof Error ? stdSerializers.err(value) : value, depth)
}
