//! A strict imitation of S3 in memory. It has Object Lock, short pages and keys of other programs, and no bulk deletion.

use harness::{prelude::*, random::Random};
use percent_encoding::percent_decode_str;
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
};

pub const URL: &str = "s3://b/p";
const PAGE_KEYS: usize = 25;

#[derive(Default)]
pub struct State {
    pub objects: BTreeMap<String, Vec<u8>>,
    /// Objects with this prefix are listed, but cannot be read.
    pub archived: Option<String>,
    pub delay: Duration,
    /// Decides which requests fail: a fifth, some of them after their effect.
    pub failures: Option<Random>,
    pub is_full: bool,
}

/// Its threads end with the test program.
pub struct Bucket {
    state: Arc<Mutex<State>>,
    pub variables: [(String, String); 3],
}

impl Bucket {
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let variables = [
            ("AWS_ENDPOINT_URL".into(), format!("http://{}", listener.local_addr()?)),
            ("AWS_ACCESS_KEY_ID".into(), "user".into()),
            ("AWS_SECRET_ACCESS_KEY".into(), "secret".into()),
        ];
        let objects =
            ["p//logs", "p/a/../b", "p/line&#xA;break"].map(|key| (key.to_owned(), Vec::new())).into();
        let state = Arc::new(Mutex::new(State { objects, ..State::default() }));
        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&shared);
                thread::spawn(move || serve(client, &state));
            }
        });
        Ok(Self { state, variables })
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

fn serve(client: TcpStream, state: &Mutex<State>) -> Result<()> {
    let mut client = BufReader::new(client);
    loop {
        let mut head = String::new();
        while client.read_line(&mut head)? > 2 {}
        let mut words = head.split(' ');
        let (method, target) = words.next().zip(words.next()).context("the client has left")?;
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        let mut body = vec![0; length.parse()?];
        client.read_exact(&mut body)?;
        let delay = state.lock().unwrap().delay;
        thread::sleep(delay);
        let answer = state.lock().unwrap().answer(method, target, head.contains("x-amz-checksum-"), body);
        let (status, body) = answer.map_or_else(
            |(status, code)| {
                (status, format!("<Error><Code>{code}</Code><Message>As planned</Message></Error>").into())
            },
            |body| (200, body),
        );
        let headers = "etag: \"1\"\r\nlast-modified: Fri, 01 Jan 2027 00:00:00 GMT";
        let head = format!("HTTP/1.1 {status} Done\r\n{headers}\r\ncontent-length: {}\r\n\r\n", body.len());
        client.get_mut().write_all(&[head.into_bytes(), body].concat())?;
    }
}

impl State {
    fn answer(
        &mut self,
        method: &str,
        target: &str,
        has_checksum: bool,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, (u16, &'static str)> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let key = path.strip_prefix("/b/").unwrap_or_default();
        let mut may_fail = || match self.failures.as_mut().is_some_and(|random| random.one_in(10)) {
            true => Err((503, "SlowDown")),
            false => Ok(()),
        };
        may_fail()?;
        let lost_response = may_fail();
        let response = match method {
            "GET" if key.is_empty() => self.page(query).into(),
            "GET" if self.archived.as_ref().is_some_and(|folder| key.starts_with(folder)) => {
                return Err((403, "InvalidObjectState"));
            }
            "GET" => self.objects.get(key).ok_or((404, "NoSuchKey"))?.clone(),
            "PUT" if self.is_full => return Err((400, "QuotaExceeded")),
            "PUT" if !has_checksum => return Err((400, "InvalidRequest")),
            "PUT" => self.objects.insert(key.into(), body).map(|_| Vec::new()).unwrap_or_default(),
            "DELETE" => self.objects.remove(key).map(|_| Vec::new()).unwrap_or_default(),
            _ => return Err((501, "NotImplemented")),
        };
        lost_response.map(|()| response)
    }

    fn page(&self, query: &str) -> String {
        let token =
            query.split('&').find_map(|pair| pair.strip_prefix("continuation-token=")).unwrap_or_default();
        let after = percent_decode_str(token).decode_utf8_lossy();
        let mut page = String::from("<ListBucketResult>");
        let listed =
            Vec::from_iter(self.objects.iter().filter(|(key, _)| key.as_str() > &*after).take(PAGE_KEYS));
        for (key, bytes) in &listed {
            let size = bytes.len();
            page += &format!(
                "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>"
            );
        }
        if let Some((last, _)) = listed.get(PAGE_KEYS - 1) {
            page += &format!("<NextContinuationToken>{}</NextContinuationToken>", last.replace('&', "&amp;"));
        }
        page + "</ListBucketResult>"
    }
}
