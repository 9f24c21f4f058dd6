import { generateKeyPairSync } from 'node:crypto'
import type { Caller } from '#api/server/deps.ts'
import type { UserRole } from '#model/cluster/user.ts'
import type { ApiServer } from '#test/support/api-server.ts'

/** Adds a user that is named like its role, and returns it as the caller of a request. A releaser has the stack `shop`. */
export async function userCallerOf(server: ApiServer, Role: UserRole): Promise<Caller> {
  const { publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const PublicKeyPem = publicKey.export({ type: 'spki', format: 'pem' })
  const { json } = await server.call('POST', '/mesh/users/create', {
    Name: Role,
    Role,
    Stacks: Role === 'releaser' ? ['shop'] : [],
    PublicKeyPem,
  })
  return { kind: 'user', id: (json as { ID: string }).ID, address: '192.0.2.1' }
}
