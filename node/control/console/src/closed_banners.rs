//! Remembers which banners about finished roll-outs and guarded changes the user has dismissed. The list is stored in a
//! cookie, so dismissing needs no write permission and does not affect other users. Beyond [`CLOSED_MAX`] entries, the
//! oldest is dropped.

use http::{HeaderMap, HeaderValue, header};
use troop_api_types::guards::GuardedChange;
use troop_web::cookie::pairs_lossy;

const COOKIE: &str = "troop_closed";
/// The maximum number of dismissed banners in the cookie. A banner is shown only for minutes, so older ones have
/// disappeared anyway.
const CLOSED_MAX: usize = 32;
const COOKIE_MAX_AGE_S: u32 = 24 * 60 * 60;
/// The maximum length of a banner id, which consists of two 64-bit numbers and a hyphen.
const ID_MAX_BYTES: usize = 41;

#[derive(Default)]
pub(crate) struct ClosedBanners(Vec<String>);

/// Returns the id of the banner for a guarded change. It includes the time as well as the revision, because clusters on
/// different ports of one host share their cookies.
pub(crate) fn banner_id(guard: &GuardedChange) -> String {
    format!("{}-{}", guard.revision, guard.at as u64)
}

impl ClosedBanners {
    pub(crate) fn read(headers: &HeaderMap) -> Self {
        let lines = headers.get_all(header::COOKIE).into_iter();
        let cookie = lines
            .flat_map(|line| pairs_lossy(line.as_bytes()))
            .find(|(name, _)| *name == COOKIE);
        let ids = cookie.iter().flat_map(|(_, ids)| ids.split('.'));
        ClosedBanners(ids.filter(|id| is_id(id)).map(str::to_owned).collect())
    }

    pub(crate) fn contains(&self, guard: &GuardedChange) -> bool {
        self.0.contains(&banner_id(guard))
    }

    /// Returns a `Set-Cookie` value that adds `id` to the dismissed banners.
    pub(crate) fn cookie_with(&self, id: &str) -> HeaderValue {
        let ids = [id].into_iter().chain(self.0.iter().map(String::as_str));
        let ids: Vec<&str> = ids.filter(|id| is_id(id)).take(CLOSED_MAX).collect();
        let text = format!(
            "{COOKIE}={}; Path=/; Max-Age={COOKIE_MAX_AGE_S}; HttpOnly; SameSite=Lax",
            ids.join(".")
        );
        troop_stdx::header_value(text.as_bytes()).expect("invariant: ids have only digits and hyphens")
    }
}

fn is_id(text: &str) -> bool {
    (1..=ID_MAX_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cookie_keeps_earlier_ids_and_takes_no_other_text() {
        let headers = HeaderMap::from_iter([(
            header::COOKIE,
            HeaderValue::from_static("a=b; troop_closed=1-5.x"),
        )]);
        for (id, start) in [
            ("2-6", "troop_closed=2-6.1-5; "),
            ("2; Domain=a\n", "troop_closed=1-5; "),
        ] {
            let cookie = ClosedBanners::read(&headers).cookie_with(id);
            assert!(cookie.to_str().unwrap().starts_with(start), "{cookie:?}");
        }
    }
}
