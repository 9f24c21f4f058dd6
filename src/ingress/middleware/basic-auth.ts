import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import type { BasicAuthMiddleware } from '#model/edge/middleware.ts'
import { latin1 } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { FieldName, fieldValue } from '../http/message/editable-fields.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { MiddlewareStep } from './middleware-step.ts'
import type { PasswordVerifier } from './password-verifier.ts'

const authorizationName = new FieldName('Authorization')
/**
 * Matches Basic credentials, and captures their Base64. The length is bounded, because the time of
 * an MD5 hash grows with the password.
 */
const credentialsPattern = /^basic +([a-z0-9+/]{1,1400}={0,2})$/i
const busy: DirectResponse = {
  status: 429,
  reason: 'too many passwords are being checked',
  fields: [['Retry-After', '1']],
}

/**
 * Traefik's `basicauth`: answers 401 unless a request has the name and password of a listed user
 * (RFC 7617).
 */
export function basicAuth(
  config: BasicAuthMiddleware,
  route: string,
  verifier: PasswordVerifier,
): MiddlewareStep {
  const users = new Map(
    config.users.map(([name, hash]) => [name, { hash, name: fieldValue(name) }]),
  )
  // This is the one configured name whose spelling Traefik keeps.
  const userField = config.userHeader ? new FieldName(config.userHeader, 'as-given') : null
  if (userField?.isReserved) throw new Error(`${userField.text} cannot hold the user's name`)

  const realm = latin1(fieldValue(config.realm.replaceAll(/["\\]/g, '\\$&')))
  const challenge: DirectResponse = {
    status: 401,
    reason: 'a valid user name and password are required',
    fields: [['WWW-Authenticate', `Basic realm="${realm}"`]],
  }

  return {
    onRequest(request) {
      const credentials = readCredentials(request)
      if (credentials === null || users.size === 0) return challenge
      request.userName = credentials.user
      request.hasLogin = true

      const user = users.get(credentials.user)
      // An unknown user costs a check too, so that the delay does not reveal which users exist.
      const check = {
        password: credentials.password,
        hash: user?.hash ?? config.users[0]?.[1] ?? '',
      }
      const decide = (isCorrect: boolean): DirectResponse | null => {
        if (!isCorrect || user === undefined) return challenge
        if (config.removesHeader) request.fields.remove(authorizationName)
        if (userField !== null) request.fields.set(userField, user.name)
        return null
      }

      const source = sourceKeyOf(request.peerAddress)
      const result = verifier.verify(credentials.user, check, { source, route })
      if (result === 'busy') return busy
      if (result === true) return decide(true)
      return {
        wait: (onResult, onFailed) => void result.then(decide).then(onResult, onFailed),
        cancel: () => {},
      }
    },
  }
}

/**
 * Returns a request's Basic credentials, or null. Two Authorization fields give null, because the
 * task might read the field that was not checked.
 */
export function readCredentials({
  fields,
}: EdgeRequest): { user: string; password: string } | null {
  const [value = '', ...others] = fields.values(authorizationName)
  const bytes = Buffer.from(credentialsPattern.exec(value)?.[1] ?? '', 'base64')
  const at = bytes.indexOf(':')
  if (at < 0 || others.length > 0) return null
  return { user: bytes.toString('utf8', 0, at), password: bytes.toString('latin1', at + 1) }
}
