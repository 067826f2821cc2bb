use super::*;

/// Values in Huffman code. The first two are from RFC 7541, appendix C.4.
const CODED: [(&[u8], &str); 3] = [
    (&[0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff], "www.example.com"),
    (&[0x25, 0xa8, 0x49, 0xe9, 0x5b, 0xb8, 0xe8, 0xb4, 0xbf], "custom-value"),
    (&[0x07], "0"),
];

fn text(value: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put_integer(&mut out, 0, 7, value.len());
    [out, value.as_bytes().to_vec()].concat()
}

/// A header block with POST, http, an authority in the given representation, and a path that is added to the
/// table.
fn block(representation: u8, authority: &str) -> Vec<u8> {
    [vec![0x83, 0x86, representation], text(authority), vec![0x44], text("/a")].concat()
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
}

/// The output for a connection with these bytes. It must not depend on how the bytes are split.
fn filtered(input: &[u8]) -> Vec<u8> {
    let in_steps_of = |step: usize| {
        let mut filter = AuthorityFilter::after(0);
        let mut out = Vec::new();
        for part in input.chunks(step) {
            filter.incoming().extend_from_slice(part);
            filter.advance(|_| {});
            out.extend_from_slice(&filter.outgoing().split());
        }
        out
    };
    let whole = in_steps_of(usize::MAX);
    let step = if input.len() > 100_000 { 10_000 } else { 1 };
    assert!(in_steps_of(step) == whole, "the output depends on how the bytes are split");
    whole
}

#[test]
fn huffman_strings_are_decoded() {
    for (coded, plain) in CODED {
        assert_eq!(decoded(coded, true), Some(plain.into()), "{plain}");
    }
    assert_eq!(decoded(&[0xff, 0xff], true), None, "padding of more than seven bits");
    assert_eq!(decoded(&[0x00], true), None, "padding of zeros");
}

#[test]
fn the_huffman_code_is_complete() {
    assert_eq!(CODES.iter().map(|(_, codes)| codes).sum::<u32>(), 257, "256 bytes and the end");
    let all_used: u64 = CODES.iter().map(|(bits, codes)| u64::from(*codes) << (30 - bits)).sum();
    assert_eq!(all_used, 1 << 30, "every code has a symbol");
}

#[test]
fn an_invalid_authority_is_replaced_by_one_of_the_same_length() {
    for representation in [0x41, 0x01, 0x11] {
        for authority in ["#initially=[http://127.0.0.1:2379]", "/run/etcd.sock", "a b"] {
            let input = frame(HEADERS, END_HEADERS, 1, &block(representation, authority));
            let kept = if representation == 0x11 { 0x01 } else { representation };
            let expected = frame(HEADERS, END_HEADERS, 1, &block(kept, &"a".repeat(authority.len())));
            assert_eq!(filtered(&input), expected, "{authority}");
        }
    }
}

#[test]
fn a_huffman_coded_authority_is_replaced_too() {
    // `/a`, with five bits of padding.
    let input = [0x83, 0x86, 0x41, 0x80 | 2, 0b0110_0000, 0b0111_1111, 0x84];
    let expected = [&[0x83, 0x86, 0x41][..], &text("aa"), &[0x84]].concat();
    assert_eq!(filtered(&frame(HEADERS, END_HEADERS, 1, &input)), frame(HEADERS, END_HEADERS, 1, &expected));
}

#[test]
fn a_valid_authority_passes_unchanged() {
    let coded = [&[0x83, 0x86, 0x41, 0x80 | 12][..], CODED[0].0, &[0x84]].concat();
    for block in [coded, block(0x41, "[::1]:2379")] {
        let input = frame(HEADERS, END_HEADERS, 1, &block);
        assert_eq!(filtered(&input), input);
    }
    let short_codes: u32 = CODES.iter().filter(|(bits, _)| *bits <= 13).map(|(_, codes)| codes).sum();
    assert_eq!(SYMBOLS.len(), short_codes as usize);
}

#[test]
fn an_empty_authority_is_omitted_or_replaced_by_a_scheme() {
    let unkept = frame(HEADERS, END_HEADERS, 1, &block(0x01, ""));
    assert_eq!(
        filtered(&unkept),
        frame(HEADERS, END_HEADERS, 1, &[&[0x83, 0x86, 0x44][..], &text("/a")].concat())
    );
    // The path is added to the table after the authority, so that the authority is the second newest entry.
    let second = frame(HEADERS, END_HEADERS, 3, &[0x83, 0x86, 0x80 | 63, 0x80 | 62]);
    let third = frame(HEADERS, END_HEADERS, 5, &[0x83, 0x86, 0x84]);
    let input = [frame(HEADERS, END_HEADERS, 1, &block(0x41, "")), second, third.clone()].concat();
    let first = [&[0x83, 0x46][..], &text("abc"), &[0x44], &text("/a")].concat();
    let second = frame(HEADERS, END_HEADERS, 3, &[0x83, 0x80 | 63, 0x80 | 62]);
    assert_eq!(filtered(&input), [frame(HEADERS, END_HEADERS, 1, &first), second, third].concat());
    assert_eq!(":scheme".len() + "abc".len(), ":authority".len());
}

#[test]
fn an_empty_authority_of_the_static_table_is_omitted() {
    let request = |block: &[u8]| frame(HEADERS, END_HEADERS, 1, block);
    assert_eq!(filtered(&request(&[0x83, 0x86, 0x81, 0x84])), request(&[0x83, 0x86, 0x84]));
}

#[test]
fn frames_without_authority_pass_unchanged() {
    let plain = [&[0x83, 0x86, 0x84][..], &[0x0f, 0x10], &text("application/grpc")].concat();
    let input = [
        frame(4, 0, 0, &[0, 3, 0, 0, 0, 9]),
        frame(HEADERS, END_HEADERS, 1, &plain),
        frame(0, 0, 1, &vec![7; 10_000]),
        frame(
            HEADERS,
            END_HEADERS | PADDED | PRIORITY,
            3,
            &[&[3, 0, 0, 0, 0, 0][..], &plain, &[0; 3]].concat(),
        ),
        frame(0, 1, 1, &[]),
    ]
    .concat();
    assert_eq!(filtered(&input), input);
}

#[test]
fn an_authority_in_several_frames_is_replaced() {
    let metadata = [vec![0x00], text("x"), text(&"y".repeat(40_000))].concat();
    let block = [block(0x41, "/run/etcd.sock"), metadata.clone()].concat();
    let parts: Vec<&[u8]> = block.chunks(16_000).collect();
    let input = [
        frame(HEADERS, PRIORITY | 1, 1, &[&[1, 2, 3, 4, 5][..], parts[0]].concat()),
        frame(CONTINUATION, 0, 1, parts[1]),
        frame(CONTINUATION, END_HEADERS, 1, parts[2]),
    ]
    .concat();
    let expected = filtered(&input);
    let Block::Whole { bytes, fragments } = headers(&expected) else { panic!("a whole block") };
    assert_eq!((bytes, expected[4], &expected[9..14]), (expected.len(), PRIORITY | 1, &[1, 2, 3, 4, 5][..]));
    let joined: Vec<u8> = fragments.into_iter().flat_map(|fragment| expected[fragment].to_vec()).collect();
    let replaced = [super::tests::block(0x41, &"a".repeat(14)), metadata].concat();
    assert!(joined == replaced);
}

#[test]
fn invalid_frames_pass_unchanged() {
    let truncated = frame(HEADERS, END_HEADERS, 1, &[0x83, 0x41, 0x7f]);
    let interleaved = [frame(HEADERS, 0, 1, &block(0x41, "/a")), frame(0, 0, 1, &[1])].concat();
    let endless = [
        frame(HEADERS, 0, 1, &block(0x41, "/a")),
        frame(CONTINUATION, 0, 1, &vec![0; FRAME_BYTES]).repeat(65),
    ]
    .concat();
    let crumbs =
        [frame(HEADERS, 0, 1, &[0x83]), frame(CONTINUATION, 0, 1, &[]).repeat(BLOCK_FRAMES)].concat();
    for input in [truncated, interleaved, endless, crumbs] {
        assert!(filtered(&input) == input);
        assert!(
            filtered(&[input.clone(), frame(HEADERS, END_HEADERS, 3, &block(0x41, "/b"))].concat())
                .starts_with(&input)
        );
    }
}
