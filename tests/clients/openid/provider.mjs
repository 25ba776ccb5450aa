// An identity provider for tests: node provider.mjs MODULES PORT REDIRECT_URI...
// Its login page takes any name and password.
// JWKS_URI has the keys of the client `signer`. With TLS_DIR, it speaks https and asks clients for a certificate.
// TOKEN_TTL is the life of the first access token in seconds. Each refresh token is valid once.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { pathToFileURL } from 'node:url';

const [modules, port, ...redirectUris] = process.argv.slice(2);
const { JWKS_URI: jwksUri, TLS_DIR: tlsDir, TOKEN_TTL: ttl = 600 } = process.env;
const { Provider } = await import(pathToFileURL(`${modules}/oidc-provider/lib/index.js`));
const api = 'https://api.test';

const certificate = (ctx) => ctx.socket.getPeerX509Certificate?.();
const machine = { redirect_uris: [], grant_types: ['client_credentials'], response_types: [] };
const signers = [];
if (jwksUri) {
  const jwks = await (await fetch(jwksUri)).json();
  signers.push({ ...machine, client_id: 'signer', token_endpoint_auth_method: 'private_key_jwt', jwks });
}

const provider = new Provider(`${tlsDir ? 'https' : 'http'}://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: 'shop',
      client_secret: 'secret-of-shop',
      redirect_uris: redirectUris,
      post_logout_redirect_uris: redirectUris,
      grant_types: ['authorization_code', 'refresh_token'],
      response_types: ['code'],
    },
    { ...machine, client_id: 'machine', client_secret: 'secret-of-machine' },
    ...signers,
    {
      ...machine,
      client_id: 'certified',
      token_endpoint_auth_method: 'tls_client_auth',
      tls_client_auth_san_dns: 'certified.test',
      tls_client_certificate_bound_access_tokens: true,
    },
  ],
  clientAuthMethods: ['client_secret_basic', 'private_key_jwt', 'tls_client_auth'],
  scopes: ['openid', 'email', 'read'],
  claims: { openid: ['sub'], email: ['email'] },
  // Claims are in the ID token, not only in the user info.
  conformIdTokenClaims: false,
  findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, email: `${id}@shop.test` }) }),
  issueRefreshToken: () => true,
  rotateRefreshToken: () => true,
  pkce: { required: () => true },
  features: {
    clientCredentials: { enabled: true },
    dPoP: { enabled: true },
    mTLS: {
      enabled: true,
      certificateBoundAccessTokens: true,
      tlsClientAuth: true,
      getCertificate: certificate,
      certificateAuthorized: (ctx) => certificate(ctx) !== undefined,
      certificateSubjectMatches: (ctx, _, name) => certificate(ctx).checkHost(name) === name,
    },
    introspection: { enabled: true },
    revocation: { enabled: true },
    // With a resource, access tokens are signed; without one, only the provider knows what they mean.
    resourceIndicators: {
      enabled: true,
      defaultResource: (ctx) => (ctx.oidc.params.scope === undefined ? undefined : api),
      getResourceServerInfo: (ctx) => ({
        scope: 'read',
        audience: api,
        accessTokenTTL: ctx.oidc.params.grant_type === 'refresh_token' ? 600 : Number(ttl),
        accessTokenFormat: 'jwt',
      }),
      useGrantedResource: () => true,
    },
  },
});
if (tlsDir) {
  const file = (name) => readFileSync(`${tlsDir}/${name}`);
  const options = { key: file('api.key'), cert: file('api.pem'), requestCert: true, rejectUnauthorized: false };
  createServer(options, provider.callback()).listen(Number(port), '127.0.0.1');
} else {
  provider.listen(Number(port), '127.0.0.1');
}
